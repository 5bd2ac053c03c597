//! Forwards one direction of a connection according to the current mode.

use std::cmp;
use std::collections::VecDeque;
use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{Channel, Mode};

/// The maximum number of bytes in one read.
const CHUNK: usize = 16 * 1024;
/// The maximum number of bytes in flight before the sender sees backpressure.
const MAX_IN_FLIGHT: usize = 4 * 1024 * 1024;
/// The number of chunks per second when throttling.
const CHUNKS_PER_SECOND: u64 = 50;

/// The connection was reset, so the other side must be reset too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Broken;

/// How the sender closed the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Closed,
    Reset,
}

/// Data read from the sender but not yet delivered.
struct InFlight {
    mode: Mode,
    chunks: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
    end: Option<End>,
    /// Bytes read since the mode was set.
    bytes_read: u64,
    /// When the last queued chunk is due for delivery.
    last_due: Instant,
}

/// An event in the forwarding loop.
enum Next {
    Changed,
    Due,
    Read(usize),
    Ended(End),
}

/// Forwards data until the sender closes the connection, then closes the receiver's side.
pub(super) async fn pump(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    channel: &Channel,
) -> Result<(), Broken> {
    let mut mode = channel.mode.subscribe();
    let mut in_flight = InFlight::new(*mode.borrow_and_update());
    let mut buffer = vec![0; CHUNK];
    let mut receiver_gone = false;
    loop {
        if let Some(end) = in_flight.due_end() {
            if end == End::Reset {
                return Err(Broken);
            }
            // This only fails if the receiver has already disconnected.
            drop(to.shutdown().await);
            return Ok(());
        }
        match next(&in_flight, &mut mode, &mut from, &mut buffer).await {
            Next::Changed => in_flight.set_mode(*mode.borrow_and_update()),
            Next::Read(count) => in_flight.enqueue(&buffer[..count]),
            Next::Ended(end) => in_flight.finish(end),
            Next::Due => {
                let Some(chunk) = in_flight.deliver() else {
                    continue;
                };
                // Drop the data if the receiver has disconnected. The sender finds out through the
                // other direction, which may be paused.
                if receiver_gone {
                    continue;
                }
                if to.write_all(&chunk).await.is_err() {
                    receiver_gone = true;
                } else if !chunk.is_empty() {
                    channel.passed.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                    channel.writes.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

async fn next(
    in_flight: &InFlight,
    mode: &mut watch::Receiver<Mode>,
    from: &mut ReadHalf<'_>,
    buffer: &mut [u8],
) -> Next {
    let due = async {
        match in_flight.due() {
            Some(due) => sleep_until(due).await,
            None => pending().await,
        }
    };
    let read = async {
        match in_flight.room() {
            0 => pending().await,
            room => from.read(&mut buffer[..room]).await,
        }
    };
    tokio::select! {
        biased;
        changed = mode.changed() => match changed {
            Ok(()) => Next::Changed,
            // The proxy is gone.
            Err(_) => Next::Ended(End::Reset),
        },
        () = due => Next::Due,
        read = read => match read {
            Ok(0) => Next::Ended(End::Closed),
            Ok(count) => Next::Read(count),
            Err(_) => Next::Ended(End::Reset),
        },
    }
}

impl InFlight {
    fn new(mode: Mode) -> Self {
        Self {
            mode,
            chunks: VecDeque::new(),
            bytes: 0,
            end: None,
            bytes_read: 0,
            last_due: Instant::now(),
        }
    }

    fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
        self.bytes_read = 0;
    }

    /// Returns the number of bytes that may be read now.
    fn room(&self) -> usize {
        if self.end.is_some() || self.mode == Mode::Hold {
            return 0;
        }
        let limit = match self.mode {
            Mode::Throttle(rate) => {
                usize::try_from(rate / CHUNKS_PER_SECOND).unwrap_or(CHUNK).max(1)
            }
            _ => CHUNK,
        };
        limit.min(CHUNK).min(MAX_IN_FLIGHT.saturating_sub(self.bytes))
    }

    /// Queues bytes from the sender, according to the mode.
    fn enqueue(&mut self, sent: &[u8]) {
        let now = Instant::now();
        let before = self.bytes_read;
        self.bytes_read += sent.len() as u64;
        let (sent, wait) = match self.mode {
            Mode::Lose => return,
            Mode::Pass | Mode::Hold => (sent, Duration::ZERO),
            Mode::Delay(delay) => (sent, delay),
            Mode::Throttle(rate) => (sent, self.backlog(now) + transfer_time(sent.len(), rate)),
            Mode::CutAfter(limit) => {
                (self.cut_after(sent, limit.saturating_sub(before)), Duration::ZERO)
            }
        };
        self.last_due = cmp::max(self.last_due, now + wait);
        self.bytes += sent.len();
        self.chunks.push_back((self.last_due, sent.to_vec()));
    }

    /// Records that the sender closed the connection. Any configured delay also applies to the
    /// close.
    fn finish(&mut self, end: End) {
        self.end = Some(end);
        if let Mode::Delay(delay) = self.mode {
            self.last_due = cmp::max(self.last_due, Instant::now() + delay);
            self.chunks.push_back((self.last_due, Vec::new()));
        }
    }

    /// Returns the prefix that fits in `left` bytes. Reaching the limit resets the connection.
    fn cut_after<'a>(&mut self, sent: &'a [u8], left: u64) -> &'a [u8] {
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        if sent.len() < left {
            return sent;
        }
        self.end = Some(End::Reset);
        &sent[..left]
    }

    /// Returns the time until all queued data is due.
    fn backlog(&self, now: Instant) -> Duration {
        self.last_due.saturating_duration_since(now)
    }

    /// Returns when the next chunk is due.
    fn due(&self) -> Option<Instant> {
        let (due, _) = self.chunks.front()?;
        self.mode.is_open().then_some(*due)
    }

    fn deliver(&mut self) -> Option<Vec<u8>> {
        let (_, chunk) = self.chunks.pop_front()?;
        self.bytes -= chunk.len();
        Some(chunk)
    }

    /// Returns how the sender closed the connection, but only after all queued data has been
    /// delivered.
    fn due_end(&self) -> Option<End> {
        if self.chunks.is_empty() && self.mode.is_open() { self.end } else { None }
    }
}

/// Returns how long it takes to send `bytes` at `rate` bytes per second.
fn transfer_time(bytes: usize, rate: u64) -> Duration {
    let nanos = bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throttling_limits_the_rate() {
        let mut in_flight = InFlight::new(Mode::Throttle(1_000));
        let began = Instant::now();
        assert_eq!(in_flight.room(), 20);
        for _ in 0..50 {
            in_flight.enqueue(&[0; 20]);
        }
        assert_eq!(in_flight.last_due - began, Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_data_stays_in_order_after_a_mode_change() {
        let mut in_flight = InFlight::new(Mode::Delay(Duration::from_secs(3)));
        let began = Instant::now();
        in_flight.enqueue(b"first");
        in_flight.set_mode(Mode::Pass);
        in_flight.enqueue(b"second");
        assert_eq!(in_flight.due(), Some(began + Duration::from_secs(3)));
        in_flight.deliver();
        assert_eq!(in_flight.due(), Some(began + Duration::from_secs(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_close_is_delayed_like_data() {
        let mut in_flight = InFlight::new(Mode::Delay(Duration::from_secs(3)));
        let began = Instant::now();
        in_flight.finish(End::Closed);
        assert_eq!(in_flight.due_end(), None);
        assert_eq!(in_flight.due(), Some(began + Duration::from_secs(3)));
        assert!(in_flight.deliver().unwrap().is_empty());
        assert_eq!(in_flight.due_end(), Some(End::Closed));
    }

    #[tokio::test(start_paused = true)]
    async fn resets_after_the_exact_byte_count() {
        let mut in_flight = InFlight::new(Mode::CutAfter(7));
        in_flight.enqueue(b"12345");
        assert_eq!(in_flight.end, None);
        in_flight.enqueue(b"67890");
        assert_eq!(in_flight.end, Some(End::Reset));
        assert_eq!(in_flight.deliver().unwrap(), b"12345");
        assert_eq!(in_flight.due_end(), None);
        assert_eq!(in_flight.deliver().unwrap(), b"67");
        assert_eq!(in_flight.due_end(), Some(End::Reset));
    }

    #[tokio::test(start_paused = true)]
    async fn hold_blocks_data_and_closes() {
        let mut in_flight = InFlight::new(Mode::Pass);
        in_flight.enqueue(b"in flight");
        in_flight.end = Some(End::Closed);
        in_flight.set_mode(Mode::Hold);
        assert_eq!((in_flight.due(), in_flight.room()), (None, 0));
        in_flight.set_mode(Mode::Pass);
        assert!(in_flight.due().is_some());
    }
}
