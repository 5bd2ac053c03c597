//! Finds the Rust programs in a manual. `CONTRIBUTING.md` describes the marks that say how to run them.

use std::fs;
use std::path::Path;

use super::run::{Scenario, StoreKind};
use super::sources::read;
use crate::error::Error;

/// The crates that the guides' programs can use.
pub(super) const CRATES: [&str; 9] = [
    "anyhow",
    "coordinator-backend-kit",
    "coordinator-conformance",
    "coordinator-core",
    "coordinator-node",
    "futures-util",
    "sqlx",
    "tokio",
    "tracing-subscriber",
];

const TABLES: &str = "create table tenants as select 'acme' as id, '@every 1s' as cron";

pub(super) struct Guide {
    /// The page and the number of the code block, such as `guide_bus_2`.
    pub(super) name: String,
    pub(super) code: String,
    /// How to run the program, unless it is only compiled.
    pub(super) scenario: Option<Scenario>,
}

/// Returns the programs in the `docs` directory of `tree`.
pub(super) fn all(tree: &Path) -> Result<Vec<Guide>, Error> {
    let pages = fs::read_dir(tree.join("docs")).map_err(Error::io("list the guides"))?;
    let mut pages: Vec<_> = pages.flatten().map(|it| it.path()).collect();
    pages.retain(|path| path.extension().is_some_and(|it| it == "md"));
    pages.sort();
    let mut guides = Vec::new();
    for page in pages {
        let name = page.file_stem().unwrap_or_default().to_string_lossy().replace('-', "_");
        guides.extend(on_page(&name, &read(&page)?));
    }
    Ok(guides)
}

fn on_page(page: &str, text: &str) -> Vec<Guide> {
    let parts: Vec<_> = text.split("```rust").collect();
    let guides = (1..).zip(parts.windows(2)).filter_map(|(number, pair)| {
        let (attributes, rest) = pair[1].split_once('\n')?;
        let code = rest.split_once("```")?.0;
        let scenario =
            if attributes.is_empty() { Some(Scenario::succeeds()) } else { marked(pair[0], code) };
        Some(Guide { name: format!("guide_{page}_{number}"), code: code.to_owned(), scenario })
    });
    guides.collect()
}

/// Reads the mark, if there is one, from the text between the previous Rust program and `code`.
fn marked(before: &str, code: &str) -> Option<Scenario> {
    let section = before.rsplit("\n## ").next()?;
    let (mark, rest) = section.rsplit_once("<!-- CI: ")?.1.split_once(" -->")?;
    let setup = rest.trim_start().strip_prefix("```sql").and_then(|it| it.split("```").next());
    let store = if code.contains("REDIS_URL") {
        StoreKind::Redis
    } else if code.contains("DATABASE_URL") {
        let setup = format!("{TABLES}; {}", setup.unwrap_or_default());
        StoreKind::Database { setup, spills: code.contains("spill=always") }
    } else {
        StoreKind::Local
    };
    Some(Scenario {
        store,
        members: if code.contains("MEMBER") { &["a", "b"] } else { &["a"] },
        prints: mark.split('"').nth(1)?.to_owned(),
        exits: mark.ends_with("and exits"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_covers_only_the_next_program_in_its_section() {
        let (mark, block) = ("<!-- CI: prints \"x\" and exits -->\n", "```rust,no_run\nf\n```\n");
        let page = format!("{mark}{block}{block}{mark}\n## Next\n{block}```rust\ng\n```\n");
        let guides = on_page("page", &page);
        let scenarios: Vec<_> = guides.iter().map(|it| it.scenario.clone()).collect();
        let prints = Scenario { prints: "x".into(), ..Scenario::succeeds() };
        assert_eq!(scenarios, [Some(prints), None, None, Some(Scenario::succeeds())]);
        assert_eq!((&*guides[3].name, &*guides[3].code), ("guide_page_4", "g\n"));
    }
}
