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
const PIECES: u64 = 50;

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
    pieces: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
    end: Option<End>,
    /// Bytes read since the mode was set.
    taken: u64,
    /// When the last queued chunk is due for delivery.
    last: Instant,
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
        if let Some(end) = in_flight.end_is_due() {
            if end == End::Reset {
                return Err(Broken);
            }
            // This only fails if the receiver has already disconnected.
            drop(to.shutdown().await);
            return Ok(());
        }
        match next(&in_flight, &mut mode, &mut from, &mut buffer).await {
            Next::Changed => in_flight.set(*mode.borrow_and_update()),
            Next::Read(count) => in_flight.take(&buffer[..count]),
            Next::Ended(end) => in_flight.finish(end),
            Next::Due => {
                let Some(piece) = in_flight.deliver() else {
                    continue;
                };
                // Drop the data if the receiver has disconnected. The sender finds out through the
                // other direction, which may be paused.
                receiver_gone = receiver_gone || to.write_all(&piece).await.is_err();
                if !receiver_gone {
                    channel.passed.fetch_add(piece.len() as u64, Ordering::Relaxed);
                    channel.writes.fetch_add(u64::from(!piece.is_empty()), Ordering::Relaxed);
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
        Self { mode, pieces: VecDeque::new(), bytes: 0, end: None, taken: 0, last: Instant::now() }
    }

    fn set(&mut self, mode: Mode) {
        self.mode = mode;
        self.taken = 0;
    }

    /// Returns the number of bytes that may be read now.
    fn room(&self) -> usize {
        if self.end.is_some() || self.mode == Mode::Hold {
            return 0;
        }
        let most = match self.mode {
            Mode::Throttle(rate) => usize::try_from(rate / PIECES).unwrap_or(CHUNK).max(1),
            _ => CHUNK,
        };
        most.min(CHUNK).min(MAX_IN_FLIGHT.saturating_sub(self.bytes))
    }

    /// Queues bytes from the sender, according to the mode.
    fn take(&mut self, sent: &[u8]) {
        let now = Instant::now();
        let before = self.taken;
        self.taken += sent.len() as u64;
        let (sent, wait) = match self.mode {
            Mode::Lose => return,
            Mode::Pass | Mode::Hold => (sent, Duration::ZERO),
            Mode::Delay(delay) => (sent, delay),
            Mode::Throttle(rate) => (sent, self.behind(now) + transfer_time(sent.len(), rate)),
            Mode::CutAfter(limit) => {
                (self.until(sent, limit - cmp::min(before, limit)), Duration::ZERO)
            }
        };
        self.last = cmp::max(self.last, now + wait);
        self.bytes += sent.len();
        self.pieces.push_back((self.last, sent.to_vec()));
    }

    /// Records that the sender closed the connection. Any configured delay also applies to the
    /// close.
    fn finish(&mut self, end: End) {
        self.end = Some(end);
        if let Mode::Delay(delay) = self.mode {
            self.last = cmp::max(self.last, Instant::now() + delay);
            self.pieces.push_back((self.last, Vec::new()));
        }
    }

    /// Returns the prefix that fits in `left` bytes. Reaching the limit resets the connection.
    fn until<'a>(&mut self, sent: &'a [u8], left: u64) -> &'a [u8] {
        let left = usize::try_from(left).unwrap_or(usize::MAX);
        if sent.len() < left {
            return sent;
        }
        self.end = Some(End::Reset);
        &sent[..left]
    }

    /// Returns the time until all queued data is due.
    fn behind(&self, now: Instant) -> Duration {
        self.last.saturating_duration_since(now)
    }

    /// Returns when the next chunk is due.
    fn due(&self) -> Option<Instant> {
        let (due, _) = self.pieces.front()?;
        self.mode.is_open().then_some(*due)
    }

    fn deliver(&mut self) -> Option<Vec<u8>> {
        let (_, piece) = self.pieces.pop_front()?;
        self.bytes -= piece.len();
        Some(piece)
    }

    /// Returns how the sender closed the connection, but only after all queued data has been
    /// delivered.
    fn end_is_due(&self) -> Option<End> {
        self.end.filter(|_| self.pieces.is_empty() && self.mode.is_open())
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
            in_flight.take(&[0; 20]);
        }
        assert_eq!(in_flight.last - began, Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_data_stays_in_order_after_a_mode_change() {
        let mut in_flight = InFlight::new(Mode::Delay(Duration::from_secs(3)));
        let began = Instant::now();
        in_flight.take(b"first");
        in_flight.set(Mode::Pass);
        in_flight.take(b"second");
        assert_eq!(in_flight.due(), Some(began + Duration::from_secs(3)));
        in_flight.deliver();
        assert_eq!(in_flight.due(), Some(began + Duration::from_secs(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_close_is_delayed_like_data() {
        let mut in_flight = InFlight::new(Mode::Delay(Duration::from_secs(3)));
        let began = Instant::now();
        in_flight.finish(End::Closed);
        assert_eq!(in_flight.end_is_due(), None);
        assert_eq!(in_flight.due(), Some(began + Duration::from_secs(3)));
        assert!(in_flight.deliver().unwrap().is_empty());
        assert_eq!(in_flight.end_is_due(), Some(End::Closed));
    }

    #[tokio::test(start_paused = true)]
    async fn resets_after_the_exact_byte_count() {
        let mut in_flight = InFlight::new(Mode::CutAfter(7));
        in_flight.take(b"12345");
        assert_eq!(in_flight.end, None);
        in_flight.take(b"67890");
        assert_eq!(in_flight.end, Some(End::Reset));
        assert_eq!(in_flight.deliver().unwrap(), b"12345");
        assert_eq!(in_flight.end_is_due(), None);
        assert_eq!(in_flight.deliver().unwrap(), b"67");
        assert_eq!(in_flight.end_is_due(), Some(End::Reset));
    }

    #[tokio::test(start_paused = true)]
    async fn hold_blocks_data_and_closes() {
        let mut in_flight = InFlight::new(Mode::Pass);
        in_flight.take(b"in flight");
        in_flight.end = Some(End::Closed);
        in_flight.set(Mode::Hold);
        assert_eq!((in_flight.due(), in_flight.room()), (None, 0));
        in_flight.set(Mode::Pass);
        assert!(in_flight.due().is_some());
    }
}
