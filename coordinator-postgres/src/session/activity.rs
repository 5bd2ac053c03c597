//! Records the traffic on a socket, so that a silent connection can be told from a slow one (T8).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use coordinator_backend_kit::__private::Patience;
use coordinator_backend_kit::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// How long a login that the server has responded to can stall before it is repeated.
const STALL: Duration = Duration::from_secs(3);
/// The time allowed for each byte of an upload, during which the server sends nothing. This amounts
/// to 250 kB/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(4);

/// A socket's recent traffic. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Activity(Arc<Mutex<Traffic>>);

#[derive(Debug, Default)]
struct Traffic {
    last_received: Option<Instant>,
    unanswered: Option<Unanswered>,
    patience: Patience,
}

/// The data sent since the server last responded.
#[derive(Debug, Clone, Copy)]
struct Unanswered {
    first_sent_at: Instant,
    bytes: u32,
}

impl Activity {
    pub(super) fn last_received(&self) -> Option<Instant> {
        self.0.lock().last_received
    }

    /// Returns since when the server has owed a response, given a request made at `requested_at`.
    /// Earlier requests count even if their callers have given up.
    pub(super) fn quiet_since(&self, requested_at: Instant) -> Instant {
        let traffic = self.0.lock();
        let sent_at =
            traffic.unanswered.map_or(requested_at, |unanswered| unanswered.first_sent_at);
        let since = sent_at.min(requested_at);
        traffic.last_received.map_or(since, |received| received.max(since))
    }

    /// Returns how long the server can be quiet before the connection is suspect.
    pub(super) fn patience(&self) -> Duration {
        let traffic = self.0.lock();
        let uploaded = traffic.unanswered.map_or(0, |unanswered| unanswered.bytes);
        traffic.patience.limit() + TIME_PER_BYTE * uploaded
    }

    fn sent(&self, bytes: usize) {
        let mut traffic = self.0.lock();
        let unanswered = traffic
            .unanswered
            .get_or_insert_with(|| Unanswered { first_sent_at: Instant::now(), bytes: 0 });
        unanswered.bytes =
            unanswered.bytes.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
    }

    fn received(&self) {
        let mut traffic = self.0.lock();
        let now = Instant::now();
        traffic.last_received = Some(now);
        if let Some(unanswered) = traffic.unanswered.take() {
            traffic.patience.record(now.duration_since(unanswered.first_sent_at));
        }
    }
}

/// The traffic of one login's parallel attempts.
#[derive(Default)]
pub(super) struct Attempts(Mutex<Vec<Activity>>);

impl Attempts {
    pub(super) fn add(&self) -> Activity {
        let activity = Activity::default();
        self.0.lock().push(activity.clone());
        activity
    }

    /// Returns whether none of the attempts that are still open is making progress.
    pub(super) fn are_stalled(&self) -> bool {
        let mut open = self.0.lock();
        open.retain(|activity| Arc::strong_count(&activity.0) > 1);
        open.iter().filter_map(Activity::last_received).all(|received| received.elapsed() >= STALL)
    }
}

/// A stream that reports its traffic to an [`Activity`].
#[derive(Debug)]
pub(super) struct Monitored<S> {
    stream: S,
    pub(super) activity: Activity,
    is_shut_down: bool,
}

impl<S> Monitored<S> {
    pub(super) const fn new(stream: S, activity: Activity) -> Self {
        Self { stream, activity, is_shut_down: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Monitored<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.activity.received();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Monitored<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.activity.sent(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// Also waits for the server to close its side, which it does once the backend has exited.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_shut_down {
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
            self.is_shut_down = true;
        }
        loop {
            let mut bytes = [0; 256];
            let mut discarded = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut discarded))?;
            if discarded.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
