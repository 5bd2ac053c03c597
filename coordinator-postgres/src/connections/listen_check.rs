//! Checks that a protocol-aware proxy forwards notifications (P7).

use std::time::Duration;

use coordinator_backend_kit::lenient_timeout;
use uuid::Uuid;

use crate::names::Schema;
use crate::notifier::{NotificationKind, Notifier};
use crate::reconnecting_session::ReconnectingSession;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `true` if a test notification fails to reach the idle listening session. Returns `false`
/// if the notification can't be sent at all, for example because the NOTIFY queue is full.
pub(super) async fn loses_notifications(
    control: &ReconnectingSession,
    notifier: &Notifier,
    schema: &Schema,
) -> bool {
    let subject = Uuid::from_u128(rand::random()).to_string();
    let mut waiter = notifier.listen(NotificationKind::Lease, &subject);
    let channel = schema.channel();
    let payload = NotificationKind::Lease.payload(&subject);
    let send = async {
        let session = control.session().await?;
        session.query("select pg_catalog.pg_notify($1, $2)", &[&channel, &payload]).await
    };
    let was_sent = matches!(lenient_timeout(TIMEOUT, send).await, Ok(Ok(_)));
    was_sent && lenient_timeout(TIMEOUT, waiter.notified()).await.is_err()
}
