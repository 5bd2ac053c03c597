//! Makes small edits to an input, most of which keep its structure intact.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// The limits of integer types, time fields and fencing tokens.
const NUMBERS: &str = "0 1 7 24 31 60 256 5000 9999 65535 65536 2147483647 4294967295 4294967296 \
    9007199254740991 9007199254740992 9223372036854775807 18446744073709551615 \
    18446744073709551616 -1 1e308";
const DELIMITERS: &[u8] = b"\0\t\n\r \"#%&'*,-/:;=?@[\\]{}";
const FRAGMENTS: [&[u8]; 6] = [
    b"://",
    b"null",
    "é".as_bytes(),
    "\u{feff}".as_bytes(),
    "\u{2003}".as_bytes(),
    // The largest 64-bit varint.
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
];

/// Returns `input` after one to three edits, which may copy text from `others`. The same arguments
/// always give the same result.
pub fn mutate(input: &[u8], others: &[Vec<u8>], seed: u64) -> Vec<u8> {
    let (mut output, mut rng) = (input.to_vec(), StdRng::seed_from_u64(seed));
    for _ in 0..rng.random_range(1..=3) {
        edit(&mut output, others, &mut rng);
    }
    output
}

fn edit(bytes: &mut Vec<u8>, others: &[Vec<u8>], rng: &mut StdRng) {
    let at = rng.random_range(0..=bytes.len());
    let until = |length: usize| at..bytes.len().min(at + length);
    let (range, new) = match rng.random_range(0..7) {
        0 => (until(rng.random_range(1..=8)), None),
        1 => (until(1), Some(vec![rng.random()])),
        2 => (until(0), DELIMITERS.choose(rng).map(|it| vec![*it])),
        3 => (until(rng.random_range(0..=1)), FRAGMENTS.choose(rng).map(|it| it.to_vec())),
        4 => (until(0), others.choose(rng).map(|it| excerpt(it, rng))),
        _ => {
            let start = at + bytes[at..].iter().position(u8::is_ascii_digit).unwrap_or(0);
            let digits = bytes[start..].iter().take_while(|it| it.is_ascii_digit());
            let numbers: Vec<_> = NUMBERS.split(' ').collect();
            let number = numbers.choose(rng).map(|it| it.as_bytes().to_vec());
            (start..start + digits.count(), number)
        }
    };
    bytes.splice(range, new.unwrap_or_default());
}

fn excerpt(bytes: &[u8], rng: &mut StdRng) -> Vec<u8> {
    let rest = &bytes[rng.random_range(0..=bytes.len())..];
    rest[..rest.len().min(rng.random_range(1..=32))].to_vec()
}
