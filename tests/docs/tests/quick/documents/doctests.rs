//! Checks that every page with Rust examples is compiled as a doctest.

use std::fs;

use coordinator_docs::tree::root;

use crate::documents::{TestResult, documents};

#[test]
fn every_page_with_rust_code_is_compiled() -> TestResult {
    let mut documents = documents()?;
    documents.retain(|path, text| is_left_out(path, text));
    let paths = documents.keys();
    assert!(documents.is_empty(), "add {paths:?} to tests/docs/src/lib.rs");
    Ok(())
}

#[test]
fn a_planted_page_with_uncompiled_code_is_found() {
    for language in ["rust", "rust,no_run", "no_run", ""] {
        let text = format!("```sh\nls\n```\n\n```{language}\nfn main() {{}}\n```\n");
        assert!(is_left_out("docs/new.md", &text));
        assert!(is_left_out("coordinator-new/README.md", &text));
        assert!(!is_left_out("docs/bus.md", &text));
    }
    assert!(!is_left_out("docs/new.md", "```sh\nls\n```\n"));
}

/// Returns whether a page contains Rust code but isn't included as a doctest, either here or in the
/// crate it belongs to.
fn is_left_out(path: &str, text: &str) -> bool {
    let includes = |package: &str, page: &str| {
        let source = fs::read_to_string(root().join(package).join("src/lib.rs"));
        source.is_ok_and(|source| source.contains(&format!("include_str!(\"{page}\")")))
    };
    let package = path.strip_suffix("/README.md");
    has_rust_code(text)
        && !includes("tests/docs", &format!("../../../{path}"))
        && !package.is_some_and(|package| includes(package, "../README.md"))
}

/// Returns whether `text` contains a Rust code block. As in rustdoc, a block without a language
/// counts as Rust.
fn has_rust_code(text: &str) -> bool {
    let fences = text.lines().filter_map(|line| line.trim().strip_prefix("```"));
    let mut languages = fences.step_by(2).filter_map(|info| info.split(',').next());
    languages.any(|it| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&it))
}
