//! A shard's output, which consists of per-author totals and the current position.
//!
//! The in-memory demo saves the whole [`Ledger`] as the shard's checkpoint. Totals and position are
//! written atomically, so each event is counted exactly once.

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU16, ParseIntError};
use std::str::FromStr;

use coordinator_node::Routing;

use crate::input::Event;

const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x100_0000_01b3;

/// One author's totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Totals {
    pub(crate) commits: u64,
    pub(crate) files: u64,
    pub(crate) insertions: u64,
    pub(crate) deletions: u64,
}

impl Totals {
    /// Adds one commit.
    pub(crate) fn add(&mut self, event: &Event) {
        self.commits += 1;
        self.files += event.files;
        self.insertions += event.insertions;
        self.deletions += event.deletions;
    }
}

/// The accumulated state of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ledger {
    /// The number of events processed so far, which is also the index of the next one.
    pub(crate) folded: usize,
    /// A running FNV-1a hash of the sequence numbers. It detects missing, duplicated and reordered
    /// events.
    pub(crate) chain: u64,
    pub(crate) authors: BTreeMap<String, Totals>,
}

impl Ledger {
    /// Creates an empty ledger.
    pub(crate) fn new() -> Self {
        Self { folded: 0, chain: FNV_OFFSET_BASIS, authors: BTreeMap::new() }
    }

    /// Adds the next sequence number to the running hash.
    pub(crate) fn extend_chain(&mut self, seq: u64) {
        for byte in seq.to_le_bytes() {
            self.chain = (self.chain ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
        }
    }

    /// Adds one event.
    pub(crate) fn fold(&mut self, event: &Event) {
        self.folded += 1;
        self.extend_chain(event.seq);
        self.authors.entry(event.author.clone()).or_default().add(event);
    }
}

/// Computes the expected ledgers sequentially. The fleet must reach the same result.
pub(crate) fn reference(shards: &[Vec<Event>]) -> Vec<Ledger> {
    shards
        .iter()
        .map(|events| {
            let mut ledger = Ledger::new();
            for event in events {
                ledger.fold(event);
            }
            ledger
        })
        .collect()
}

/// Partitions the events by their author's shard, keeping their order.
pub(crate) fn partition(events: Vec<Event>, shards: NonZeroU16) -> Vec<Vec<Event>> {
    let mut partition = vec![Vec::new(); usize::from(shards.get())];
    for event in events {
        let shard = Routing::default().shard_of(&event.author, shards);
        partition[usize::from(shard.get())].push(event);
    }
    partition
}

/// Writes `folded chain`, followed by one `commits files insertions deletions author` line per
/// author.
impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:016x}", self.folded, self.chain)?;
        for (author, totals) in &self.authors {
            let Totals { commits, files, insertions, deletions } = totals;
            write!(f, "\n{commits} {files} {insertions} {deletions} {author}")?;
        }
        Ok(())
    }
}

/// The text is not a valid ledger.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadLedger {
    #[error("line {line} of the ledger has too few fields")]
    Short { line: usize },
    #[error("line {line} of the ledger has an invalid number: {cause}")]
    Number { line: usize, cause: ParseIntError },
}

impl FromStr for Ledger {
    type Err = BadLedger;

    fn from_str(text: &str) -> Result<Self, BadLedger> {
        let mut lines = text.split('\n');
        let mut ledger = Self::new();
        let mut head = Words { remaining: lines.next().unwrap_or_default(), line: 1 };
        ledger.folded = head.number()?;
        let chain = head.word()?;
        ledger.chain =
            u64::from_str_radix(chain, 16).map_err(|cause| head.invalid_number(cause))?;
        for (text, line) in lines.zip(2..) {
            let mut words = Words { remaining: text, line };
            let totals = Totals {
                commits: words.number()?,
                files: words.number()?,
                insertions: words.number()?,
                deletions: words.number()?,
            };
            ledger.authors.insert(words.rest()?.to_owned(), totals);
        }
        Ok(ledger)
    }
}

/// A parser for the space-separated fields in a line.
struct Words<'a> {
    remaining: &'a str,
    line: usize,
}

impl<'a> Words<'a> {
    fn word(&mut self) -> Result<&'a str, BadLedger> {
        let (word, remaining) = self.remaining.split_once(' ').unwrap_or((self.remaining, ""));
        self.remaining = remaining;
        match word {
            "" => Err(BadLedger::Short { line: self.line }),
            word => Ok(word),
        }
    }

    fn number<T: FromStr<Err = ParseIntError>>(&mut self) -> Result<T, BadLedger> {
        self.word()?.parse().map_err(|cause| self.invalid_number(cause))
    }

    fn rest(&self) -> Result<&'a str, BadLedger> {
        match self.remaining {
            "" => Err(BadLedger::Short { line: self.line }),
            rest => Ok(rest),
        }
    }

    fn invalid_number(&self, cause: ParseIntError) -> BadLedger {
        BadLedger::Number { line: self.line, cause }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(seq: u64, author: &str) -> Event {
        Event { seq, author: author.into(), files: 2, insertions: 30, deletions: 4 }
    }

    fn folded(seqs: &[u64]) -> Ledger {
        let mut ledger = Ledger::new();
        for seq in seqs {
            ledger.fold(&event(*seq, "a b"));
        }
        ledger
    }

    #[test]
    fn a_ledger_round_trips() {
        let mut ledger = folded(&[1, 2, 3]);
        ledger.fold(&event(4, "c"));
        assert_eq!(ledger.to_string().parse(), Ok(ledger));
        assert_eq!(Ledger::new().to_string().parse(), Ok(Ledger::new()));
    }

    #[test]
    fn the_chain_detects_reordered_duplicated_and_missing_events() {
        let right = folded(&[1, 2, 3]);
        let same_totals = folded(&[1, 3, 2]);
        assert_eq!(right.authors, same_totals.authors);
        for wrong in [same_totals, folded(&[1, 2, 2]), folded(&[1, 2])] {
            assert_ne!(right.chain, wrong.chain);
        }
    }

    #[test]
    fn parse_errors_include_the_line() {
        for (text, report) in [
            ("", "line 1 of the ledger has too few fields"),
            ("3", "line 1 of the ledger has too few fields"),
            ("3 xyz", "line 1 of the ledger has an invalid number"),
            ("1 00\n1 2 3 dev", "line 2 of the ledger has an invalid number"),
            ("1 00\n1 2 3 4", "line 2 of the ledger has too few fields"),
        ] {
            let error = text.parse::<Ledger>().unwrap_err().to_string();
            assert!(error.starts_with(report), "{text:?}: {error}");
        }
    }

    #[test]
    fn an_author_has_one_shard_and_keeps_the_order_of_its_events() {
        let events: Vec<Event> = (1..=60)
            .map(|seq| event(seq, ["a", "b", "c"][usize::try_from(seq % 3).unwrap()]))
            .collect();
        let shards = partition(events, NonZeroU16::new(7).unwrap());
        assert_eq!(shards.iter().map(Vec::len).sum::<usize>(), 60);
        for author in ["a", "b", "c"] {
            let has = |shard: &&Vec<Event>| shard.iter().any(|event| event.author == author);
            assert_eq!(shards.iter().filter(has).count(), 1);
        }
        assert!(shards.iter().all(|shard| shard.is_sorted_by_key(|event| event.seq)));
    }
}
