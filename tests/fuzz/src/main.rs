//! The libFuzzer program. `cargo xtask fuzz` builds it, and selects a target with `FUZZ_TARGET`.
//!
//! A target is a list of checks, and the first byte of an input selects one of them.
#![no_main]

mod exec;
mod requests;
mod targets;

// The command has no library, so this crate includes its crontab parser.
#[path = "../../../coordinator-cli/src/cron"]
#[allow(dead_code, reason = "only the parser is used")]
mod cron {
    mod command;
    pub(crate) mod crontab;
    mod detachment;
    mod job;
    mod options;
    mod variables;
}
#[path = "../../../coordinator-cli/src/encoding.rs"]
mod encoding;
#[path = "../../../coordinator-cli/src/values.rs"]
#[allow(dead_code, reason = "only the parser is used")]
mod values;

use std::path::PathBuf;
use std::sync::LazyLock;
use std::{env, fs};

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use peak_alloc::PeakAlloc;

use self::targets::Target;

/// The memory that a check may use for any input, and in addition for each of its bytes.
const BASE_BYTES: usize = 4 << 20;
const BYTES_PER_BYTE: usize = 1_024;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    Target::named(&name).expect("FUZZ_TARGET should name a target; see `cargo xtask help`")
});

fuzz_target!(init: write_seeds(), |input: &[u8]| {
    let Some((selector, input)) = input.split_first() else {
        return;
    };
    let (name, check) = TARGET.checks[usize::from(*selector) % TARGET.checks.len()];
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    check(input);
    let used = MEMORY.peak_usage().saturating_sub(before);
    let limit = BASE_BYTES + BYTES_PER_BYTE * input.len();
    assert!(used <= limit, "{name} allocated {used} bytes");
});

// libFuzzer's own mutations rarely produce a number at the limit of its type.
fuzz_mutator!(|buffer: &mut [u8], size: usize, max_size: usize, seed: u32| {
    if size == 0 || !seed.is_multiple_of(4) {
        return fuzzer_mutate(buffer, size, max_size);
    }
    let mutated = coordinator_inputs::mutate(&buffer[1..size], &TARGET.seeds, seed.into());
    let size = max_size.min(buffer.len()).min(1 + mutated.len());
    buffer[1..size].copy_from_slice(&mutated[..size - 1]);
    size
});

/// Writes each check's valid seeds to the directory in `FUZZ_SEEDS`, if that is set.
fn write_seeds() {
    let Some(directory) = env::var_os("FUZZ_SEEDS").map(PathBuf::from) else {
        return;
    };
    for (selector, (name, check)) in (0_u8..).zip(&TARGET.checks) {
        let seeds = coordinator_inputs::accepted(name, &TARGET.seeds, check);
        for (index, seed) in seeds.iter().enumerate() {
            let file = directory.join(format!("seed-{selector}-{index}"));
            fs::write(file, [&[selector], &seed[..]].concat()).expect("cannot write a seed");
        }
    }
}
