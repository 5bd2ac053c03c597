//! An outline is a normalized form of a machine's state, in which equivalent states compare equal.
//!
//! A machine's `Debug` output contains its entire state, except for its random generator. Some
//! values only matter relative to a reference point: the current time for timestamps, the latest
//! request for request numbers, and the store's latest token for tokens. Shifting these values by a
//! constant doesn't change the machine's behavior, so they are written as offsets.

use std::cell::{Cell, OnceCell};
use std::fmt::{Debug, Write};
use std::rc::Rc;
use std::time::Duration;

use coordinator_core::Moment;
use xxhash_rust::xxh3::xxh3_128;

/// The horizon, in time steps. Deadlines beyond it are treated as never firing.
const NEVER: u128 = 1 << 20;

thread_local! {
    static MATCHES: Cell<u64> = const { Cell::new(0) };
}

/// Returns which prefixes have matched on this thread since the last call, as one bit per index.
pub(super) fn take_matches() -> u64 {
    MATCHES.take()
}

/// A relative value, which may differ between equivalent states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mark {
    /// A moment, in nanoseconds since the origin.
    Moment(u128),
    /// A number, along with the index of the prefix that it matched.
    Number(usize, u64),
}

/// The outline of a value. It doesn't depend on the current time.
#[derive(Debug, Clone, Default)]
pub(super) struct Outline {
    /// A hash of everything that is not relative.
    plain: u128,
    marks: Vec<Mark>,
}

/// The reference values used to normalize an outline.
#[derive(Debug, Clone, Copy)]
pub(super) struct Viewpoint<'a> {
    /// The current time.
    pub(super) now: Moment,
    /// The length of a time step. Deadlines within the same step are equal.
    pub(super) grain: Duration,
    /// Times more than this many steps in the past are treated as equal.
    pub(super) past: u128,
    /// The scale of each class of numbers, in the order of their prefixes.
    pub(super) scales: &'a [Scale<'a>],
}

/// How a number is normalized.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scale<'a> {
    /// Normalize to the offset from the given number.
    Behind(u64),
    /// Like `Behind`, but all numbers that are at least `horizon` behind `newest` are equal.
    Recent { newest: u64, horizon: u64 },
    /// Normalize to the rank in `all`, counting from the highest. Numbers of at least `open` use
    /// their offset from `open` instead. Use this for numbers that are only compared with each
    /// other, and whose future values are at least `open`.
    Rank { all: &'a [u64], open: u64 },
}

impl Scale<'_> {
    pub(super) fn write(self, number: u64, out: &mut Vec<u8>) {
        match self {
            Self::Behind(base) => out.extend(base.wrapping_sub(number).to_le_bytes()),
            Self::Recent { newest, horizon } => {
                Self::Behind(newest.min(number + horizon)).write(number, out);
            }
            Self::Rank { open, .. } if number >= open => {
                out.push(b'>');
                out.extend((number - open).to_le_bytes());
            }
            Self::Rank { all, .. } => {
                let rank = all.len() - all.partition_point(|it| *it < number);
                out.push(b'#');
                out.extend(rank.to_le_bytes());
            }
        }
    }
}

impl Outline {
    /// Computes the outline of `value`. `prefixes` identifies each class of relative numbers.
    pub(super) fn of(value: &impl Debug, prefixes: &[&str]) -> Self {
        let mut text = String::with_capacity(1024);
        if write!(text, "{value:?}").is_err() {
            return Self::default(); // Writing to a `String` cannot fail.
        }
        let bytes = text.as_bytes();
        let (mut plain, mut marks) = (Vec::with_capacity(bytes.len()), Vec::new());
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            let end = if byte == b'@' {
                let (nanos, end) = parse_duration(bytes, at + 1);
                marks.push(Mark::Moment(nanos));
                plain.push(byte);
                end
            } else if byte.is_ascii_digit() {
                let (number, end) = digits(bytes, at);
                let is_prefix = |it: &&str| bytes[..at].ends_with(it.as_bytes());
                match (prefixes.iter().position(is_prefix), u64::try_from(number)) {
                    (Some(base), Ok(number)) => {
                        MATCHES.set(MATCHES.get() | (1 << base));
                        marks.push(Mark::Number(base, number));
                    }
                    (Some(_) | None, _) => plain.extend(&bytes[at..end]),
                }
                end
            } else {
                let rest = &bytes[at..];
                let next = rest.iter().position(|it| matches!(it, b'@' | b'0'..=b'9'));
                let words = &rest[..next.unwrap_or(rest.len())];
                plain.extend(words);
                at + words.len()
            };
            at = end;
        }
        Self { plain: xxh3_128(&plain), marks }
    }

    /// Appends the normalized outline to `out`.
    pub(super) fn write(&self, viewpoint: Viewpoint<'_>, out: &mut Vec<u8>) {
        out.extend(self.plain.to_le_bytes());
        for mark in &self.marks {
            match *mark {
                Mark::Moment(nanos) => viewpoint.moment(nanos, out),
                Mark::Number(class, number) => {
                    let scale = viewpoint.scales.get(class).copied();
                    scale.unwrap_or(Scale::Behind(0)).write(number, out);
                }
            }
        }
    }

    /// Returns the numbers of one class.
    pub(super) fn numbers(&self, class: usize) -> impl Iterator<Item = u64> {
        self.marks.iter().filter_map(move |mark| match *mark {
            Mark::Number(it, number) if it == class => Some(number),
            Mark::Number(..) | Mark::Moment(_) => None,
        })
    }
}

impl Viewpoint<'_> {
    /// Writes the offset from now in time steps. The offset is rounded up because a deadline fires
    /// at the end of its step.
    fn moment(&self, nanos: u128, out: &mut Vec<u8>) {
        let (now, grain) = (self.now.as_duration().as_nanos(), self.grain.as_nanos());
        if nanos > now {
            out.push(b'+');
            out.extend((nanos - now).div_ceil(grain).min(NEVER).to_le_bytes());
        } else {
            out.push(b'-');
            out.extend(((now - nanos) / grain).min(self.past).to_le_bytes());
        }
    }
}

/// A state machine that can be cloned to explore several branches from the same state.
pub(super) trait Fork: Debug {
    /// Copies the machine.
    fn fork(&self) -> Self;
}

/// A copy-on-write state machine with a cached outline.
#[derive(Debug)]
pub(super) struct Outlined<M> {
    machine: Rc<M>,
    /// Computed on first use.
    outline: Rc<OnceCell<Outline>>,
    prefixes: &'static [&'static str],
}

impl<M> Clone for Outlined<M> {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.clone(),
            outline: self.outline.clone(),
            prefixes: self.prefixes,
        }
    }
}

impl<M: Fork> Outlined<M> {
    /// Wraps a machine. See [`Outline::of`] for `prefixes`.
    pub(super) fn new(machine: M, prefixes: &'static [&'static str]) -> Self {
        Self { machine: Rc::new(machine), outline: Rc::default(), prefixes }
    }

    pub(super) fn machine(&self) -> &M {
        &self.machine
    }

    pub(super) fn outline(&self) -> &Outline {
        let outline = || Outline::of(&*self.machine, self.prefixes);
        self.outline.get_or_init(outline)
    }

    /// Modifies the machine without affecting other copies.
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut M) -> T) -> T {
        self.outline = Rc::default();
        if let Some(machine) = Rc::get_mut(&mut self.machine) {
            return change(machine);
        }
        let mut machine = self.machine.fork();
        let result = change(&mut machine);
        self.machine = Rc::new(machine);
        result
    }
}

fn digits(bytes: &[u8], from: usize) -> (u128, usize) {
    let mut at = from;
    let mut number = 0_u128;
    while let Some(digit) = bytes.get(at).filter(|byte| byte.is_ascii_digit()) {
        number = number.saturating_mul(10) + u128::from(digit - b'0');
        at += 1;
    }
    (number, at)
}

/// Parses the `Debug` format of a `Duration` into nanoseconds.
fn parse_duration(bytes: &[u8], from: usize) -> (u128, usize) {
    let (whole, mut at) = digits(bytes, from);
    let (mut fraction, mut places) = (0, 0);
    if bytes.get(at) == Some(&b'.') {
        let (number, end) = digits(bytes, at + 1);
        (fraction, places) = (number, end - at - 1);
        at = end;
    }
    let rest = &bytes[at..];
    let (unit, suffix_len) = match rest {
        [b's', ..] => (9, 1),
        [b'm', b's', ..] => (6, 2),
        [b'n', b's', ..] => (0, 2),
        // This is the only remaining unit.
        _ => (3, "µs".len()),
    };
    let power = |exponent: usize| 10_u128.pow(u32::try_from(exponent).unwrap_or(0));
    let nanos = whole * power(unit) + fraction * power(unit) / power(places);
    (nanos, at + suffix_len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn viewpoint(seconds: u64, value: &impl Debug) -> Vec<u8> {
        let mut out = Vec::new();
        let viewpoint = Viewpoint {
            now: Moment::since_origin(Duration::from_secs(seconds)),
            grain: Duration::from_secs(2),
            past: 3,
            scales: &[Scale::Behind(seconds)],
        };
        Outline::of(value, &["request: "]).write(viewpoint, &mut out);
        out
    }

    #[derive(Debug)]
    #[expect(dead_code, reason = "read by `Debug`")]
    struct Machine {
        at: Moment,
        request: u64,
        phase: u8,
    }

    fn machine(millis: u64, request: u64, phase: u8) -> Machine {
        let at = Moment::since_origin(Duration::from_millis(millis));
        Machine { at, request, phase }
    }

    #[test]
    fn shifting_time_and_request_numbers_preserves_the_outline() {
        let one = viewpoint(100, &machine(103_000, 98, 1));
        assert_eq!(one, viewpoint(200, &machine(203_000, 198, 1)));
        assert_eq!(one, viewpoint(200, &machine(203_999, 198, 1)));
        assert_ne!(one, viewpoint(200, &machine(204_001, 198, 1)));
        assert_ne!(one, viewpoint(200, &machine(203_000, 197, 1)));
        assert_ne!(one, viewpoint(200, &machine(203_000, 198, 2)));
    }

    #[test]
    fn moments_long_ago_are_equivalent() {
        let long_ago = viewpoint(100, &machine(1_500, 98, 1));
        assert_eq!(long_ago, viewpoint(100, &machine(1, 98, 1)));
        assert_ne!(long_ago, viewpoint(100, &machine(98_000, 98, 1)));
    }

    #[test]
    fn ranks_preserve_order_below_open_and_distance_above_it() {
        let rank = |number, all, open| {
            let mut out = Vec::new();
            Scale::Rank { all, open }.write(number, &mut out);
            out
        };
        assert_eq!(rank(5, &[5, 7], 9), rank(1, &[1, 3], 4));
        assert_ne!(rank(5, &[5, 7], 9), rank(3, &[1, 3], 4));
        assert_eq!(rank(10, &[5, 10], 9), rank(5, &[5], 4));
        assert_ne!(rank(10, &[5, 10], 9), rank(6, &[6], 4));
    }

    #[test]
    fn durations_parse_in_every_unit() {
        for nanos in [1, 1_500, 2_000_000, 12_345_678, 1_000_000_000, 90_000_000_001] {
            let text = format!("{:?}", Duration::from_nanos(nanos));
            assert_eq!(parse_duration(text.as_bytes(), 0), (u128::from(nanos), text.len()));
        }
    }
}
