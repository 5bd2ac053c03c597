//! Messages that are large enough to saturate the CPU.

use coordinator_core::{Bytes, Topic};
use coordinator_harness::{Direction, Mode, Proxy};
use coordinator_node::Node;
use coordinator_postgres::{PostgresBackend, Spill};

use super::kit::Kit;

/// A large message doesn't time out on a slow network, so the advertised payload limit is usable in
/// practice.
#[tokio::test]
async fn a_large_message_does_not_time_out_on_a_slow_link() {
    for spill in [Spill::Overflow, Spill::Always] {
        let Some(kit) = Kit::new(|config| config.spill(spill)) else {
            return;
        };
        let proxy = Proxy::before(kit.schema.url()).await.unwrap();
        let mut far = kit.config.clone();
        far.url = proxy.url(kit.schema.url());
        let backend = PostgresBackend::connect(far).await.unwrap();
        let node = Node::builder("g").backend(backend).start().await.unwrap();
        proxy.set(Direction::ToServer, Mode::Throttle(16_000_000));
        let (topic, large) = (Topic::<Bytes>::new("large"), Bytes::from(vec![7; 40_000_000]));
        node.bus().publish(&topic, &large).await.unwrap();
        node.shutdown().await.unwrap();
    }
}
