//! Messages that take long to send.

use coordinator_harness::{Direction, Mode, Proxy};
use coordinator_node::{Bytes, Node, Topic};

use crate::kit::{RESTART_TTL, Sandbox, Tested, wanted_clients};

/// Large messages use a separate connection, so that no renewal waits behind them.
#[tokio::test]
async fn b7_a_large_message_on_a_slow_network_costs_no_lease() -> Tested {
    for client in wanted_clients() {
        for durable in ["false", "true"] {
            let Some(sandbox) = Sandbox::shared(client) else {
                return Ok(());
            };
            let sandbox = sandbox.with("durable", durable);
            let proxy = Proxy::before(sandbox.server()).await?;
            let url = sandbox.at(&proxy.url(sandbox.server()));
            let node = Node::builder("g").url(url).ttl(RESTART_TTL).start().await?;
            let held = node.lock("l").acquire().await?;
            proxy.set(Direction::ToServer, Mode::Throttle(1_000_000));
            let topic = Topic::<Bytes>::named("t".to_owned());
            let large = Bytes::from(vec![7; 4_000_000]);
            // The publish takes four seconds or is abandoned. Either is fine here.
            let (bus, mut slow) = (node.bus(), false);
            tokio::select! {
                sent = bus.publish(&topic, &large) => {
                    println!("{client}, durable={durable}: {sent:?}");
                    slow = true;
                }
                lost = held.lost() => println!("{lost:?}"),
            }
            assert!(slow && held.token().is_ok(), "{client}, durable={durable}");
            proxy.set(Direction::Both, Mode::Pass);
            held.release().await?;
            node.shutdown().await?;
        }
    }
    Ok(())
}
