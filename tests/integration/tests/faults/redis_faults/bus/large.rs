//! Large messages on slow networks.

use coordinator_core::{Acquisition, Backend, Claim, ClaimId, Frame, Instance, Renewal, Topic};
use coordinator_harness::{Direction, Mode, Proxy};
use coordinator_redis::{RedisBackend, RedisConfig};
use tokio::time::timeout;

use crate::redis_faults::kit::{LONG, Sandbox, Store as _, Tested, until_answer};

/// Large messages use a separate connection, so a renewal isn't blocked by a message that takes
/// minutes to send.
#[tokio::test]
async fn b7_a_large_message_does_not_delay_renewals() -> Tested {
    let far = LONG * 100;
    for sandbox in Sandbox::each().chain(Sandbox::each_durable()) {
        let proxy = Proxy::before(sandbox.server()).await?;
        let config = RedisConfig::from_url(&sandbox.through(&proxy))?;
        let backend = RedisBackend::connect(config.max_ttl(far).response_timeout(far)).await?;
        let Backend { locks, bus, .. } = Backend::from(backend);
        let (locks, bus) = (locks.expect("locks"), bus.expect("a bus"));
        let instance = Instance::from_bytes([1; 16]);
        let claim = Claim::new("g/lock/l".into(), "a".into(), instance, ClaimId::new(1), far);
        let Acquisition::Granted(token) = locks.acquire(&claim).await? else {
            panic!("the lock should be free");
        };
        // Load the renewal script now. At the throttled rate, sending it would look like silence.
        assert_eq!(locks.renew(&claim, token).await?, Renewal::Renewed);
        proxy.set(Direction::ToServer, Mode::Throttle(20_000));
        let before = proxy.passed(Direction::ToServer);
        let large = [Frame::new(Topic::new("t"), "a".into(), instance, vec![7; 4_000_000].into())];
        let renewal = async {
            let in_flight = async || Ok(proxy.passed(Direction::ToServer) > before + 10_000);
            until_answer(true, "the message is in flight", in_flight).await?;
            Tested::Ok(timeout(LONG, locks.renew(&claim, token)).await??)
        };
        tokio::select! {
            sent = bus.publish(&large) => panic!("{sandbox}: publish finished before the renewal: {sent:?}"),
            renewal = renewal => assert_eq!(renewal?, Renewal::Renewed),
        }
    }
    Ok(())
}
