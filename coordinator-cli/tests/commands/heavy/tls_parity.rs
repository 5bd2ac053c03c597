//! Compares the command's TLS verdicts with each store's own client. `tls_parity/table.txt` has the cases.

mod certificates;
mod extended;
mod table;
mod verdicts;

use std::fs;
use std::path::Path;

#[test]
fn the_manual_explains_every_difference() {
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/tls.md");
    let manual = fs::read_to_string(manual).unwrap();
    for case in table::STORES.into_iter().flat_map(table::cases) {
        let is_same = case.verdicts.iter().all(|it| *it == case.verdicts[0]);
        let is_listed = manual.contains(&format!("\n| {} |", case.difference));
        assert!(is_same || is_listed, "{case:?}");
    }
}
