//! Packets and notifications from a newer build in a mixed fleet.

use coordinator_core::{FeedEvent, Start};

use super::kit::{Kit, Publisher, subscribe};

/// U6: a packet in a newer format is reported to every subscriber as malformed, and has no other
/// effect.
#[tokio::test]
async fn packets_of_a_newer_version_are_reported_and_affect_nothing_else() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let mut ann = Publisher::new(kit.bus().await);
    let bus = kit.bus().await;
    let mut news = subscribe(&bus, "news", Start::Now).await;
    let mut sport = subscribe(&bus, "sport", Start::Now).await;
    let client = kit.client().await;
    // An unknown packet version, item type and notification kind.
    for newer in ["p2;whatever", "p17;?x", "zfd1a6b90"] {
        let sent = ann.publish("news", "before").await;
        assert_eq!(news.frame().await, sent);
        let notify = "select pg_notify($1 || '_bus', $2)";
        let name = kit.schema.name();
        let reported = client.execute(notify, &[&name, &newer]).await;
        reported.expect("statement failed");
        for reader in [&mut news, &mut sport] {
            let event = reader.event().await;
            assert!(matches!(event, FeedEvent::Malformed(_)), "{newer}: {event:?}");
        }
        let sent = ann.publish("news", "behind").await;
        assert_eq!(news.frame().await, sent);
        let sent = ann.publish("sport", "behind").await;
        assert_eq!(sport.frame().await, sent);
    }
}
