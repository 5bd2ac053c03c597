//! Keeps the documentation short enough to read.

use crate::{TestResult, documents, is_user_facing};

const USER_FACING_BYTES: usize = 110_000;
const TOTAL_BYTES: usize = 230_000;
/// The Python and Node READMEs ship with their packages and must stand alone, so they have their own
/// budget.
const BINDINGS_BYTES: usize = 10_000;

#[test]
fn the_documents_fit_their_size_budgets() -> TestResult {
    let documents = documents()?;
    let sizes: Vec<_> = documents
        .iter()
        .map(|(path, text)| (path.as_str(), text.len()))
        .collect();
    let violations = over_budget(&sizes);
    assert!(violations.is_empty(), "{violations:#?}\nsizes: {sizes:?}");
    Ok(())
}

#[test]
fn one_planted_byte_over_budget_is_found() {
    let manual = ("docs/bus.md", USER_FACING_BYTES);
    let internals = (
        "docs/internals/protocols.md",
        TOTAL_BYTES - USER_FACING_BYTES,
    );
    assert!(over_budget(&[manual, internals]).is_empty());
    for path in ["README.md", "docs/new.md", "coordinator-new/README.md"] {
        let expected = ["user-facing pages total 110001 bytes; the limit is 110000"];
        assert_eq!(over_budget(&[manual, (path, 1)]), expected);
    }
    let expected = ["Markdown files total 230001 bytes; the limit is 230000"];
    assert_eq!(
        over_budget(&[manual, internals, ("tests/README.md", 1)]),
        expected
    );
    let expected = ["the bindings' pages total 10001 bytes; the limit is 10000"];
    assert_eq!(
        over_budget(&[("bindings/node/README.md", BINDINGS_BYTES + 1)]),
        expected
    );
}

fn is_binding(path: &str) -> bool {
    path.starts_with("bindings/")
}

fn over_budget(sizes: &[(&str, usize)]) -> Vec<String> {
    let total = |include: fn(&str) -> bool| -> usize {
        sizes
            .iter()
            .filter(|(path, _)| include(path))
            .map(|(_, size)| size)
            .sum()
    };
    let budgets = [
        (
            "user-facing pages",
            total(is_user_facing),
            USER_FACING_BYTES,
        ),
        (
            "Markdown files",
            total(|path| !is_binding(path)),
            TOTAL_BYTES,
        ),
        ("the bindings' pages", total(is_binding), BINDINGS_BYTES),
    ];
    budgets
        .into_iter()
        .filter(|(_, size, limit)| size > limit)
        .map(|(name, size, limit)| format!("{name} total {size} bytes; the limit is {limit}"))
        .collect()
}
