//! Checks the generated table in `docs/stores.md`.

use std::path::Path;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

use crate::FEATURES;
use crate::servers::Store;
use crate::table::Support;

const PAGE: &str = "docs/stores.md";
const BEGIN: &str = "<!-- features: begin -->\n";
const END: &str = "<!-- features: end -->";

#[test]
fn the_support_table_matches_the_suite() -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(PAGE);
    let text = fs::read_to_string(&path)?;
    let (before, rest) = text.split_once(BEGIN).context("the table's begin marker is missing")?;
    let (_, after) = rest.split_once(END).context("the table's end marker is missing")?;
    let expected = [before, BEGIN, &table(), END, after].concat();
    if env::var_os("COORDINATOR_UPDATE_DOCS").is_some() {
        return Ok(fs::write(path, expected)?);
    }
    let hint =
        "COORDINATOR_UPDATE_DOCS=1 cargo test --workspace --all-features --test features manual";
    ensure!(text == expected, "{PAGE} is out of date; run `{hint}`");
    Ok(())
}

fn table() -> String {
    let mut lines = vec![
        format!("| Feature | {} |", Store::ALL.map(Store::title).join(" | ")),
        format!("|---|{}", "---|".repeat(Store::ALL.len())),
    ];
    for feature in FEATURES {
        let cells = feature.support.map(|support| match support {
            Support::Yes => "Yes".to_owned(),
            Support::With(parameter) => format!("`{parameter}`"),
            Support::No => "**No**".to_owned(),
        });
        lines.push(format!("| {} | {} |", feature.title, cells.join(" | ")));
    }
    lines.join("\n") + "\n"
}
