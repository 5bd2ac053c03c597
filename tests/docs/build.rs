//! Turns the Rust programs that the manual marks for CI into modules of the `documents` tests.
//!
//! `CONTRIBUTING.md` describes the marks.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

const MANUAL: &str = "../../docs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");
    let pages = fs::read_dir(MANUAL)?.map(|entry| entry.map(|it| it.path()));
    let mut pages = pages.collect::<Result<Vec<_>, _>>()?;
    pages.retain(|path| path.extension().is_some_and(|it| it == "md"));
    pages.sort();
    let (mut code, mut count) = (String::new(), 0);
    for page in pages {
        let name = page.file_stem().unwrap_or_default().to_string_lossy();
        let name = name.replace('-', "_");
        let text = fs::read_to_string(&page)?;
        for (number, (mark, setup, source)) in marked_programs(&text).enumerate() {
            let test =
                format!("super::check(module_path!(), main, {source:?}, {mark:?}, {setup:?})");
            writeln!(code, "mod {name}_{number} {{\n{source}")?;
            writeln!(code, "#[test] fn runs() -> crate::documents::TestResult {{ {test} }}}}")?;
            count += 1;
        }
    }
    if count == 0 {
        return Err("the manual has no marked Rust programs".into());
    }
    let file = Path::new(&env::var("OUT_DIR")?).join("programs.rs");
    Ok(fs::write(file, code)?)
}

/// Returns each mark, the SQL block that directly follows it, if any, and the first Rust code block
/// between it and the next heading.
fn marked_programs(page: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    page.split("<!-- CI: ").skip(1).filter_map(|marked| {
        let (mark, rest) = marked.split_once(" -->")?;
        let (_, code) = rest.split("\n## ").next()?.split_once("```rust,no_run\n")?;
        let setup = rest.trim_start().strip_prefix("```sql").and_then(|it| it.split("```").next());
        Some((mark, setup.unwrap_or_default(), code.split_once("```")?.0))
    })
}
