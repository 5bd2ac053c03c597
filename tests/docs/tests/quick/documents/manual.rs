//! Checks that the site lists every page, and that CI runs the main guides in every language.

use crate::documents::{TestResult, documents};

const GUIDES: [&str; 5] = ["elections-and-locks", "voting", "shards", "schedules", "bus"];
const LANGUAGES: [&str; 3] = ["rust,no_run", "python", "js"];

#[test]
fn the_summary_lists_every_page() -> TestResult {
    let documents = documents()?;
    let summary = &documents["docs/SUMMARY.md"];
    let pages = documents.keys().filter_map(|it| it.strip_prefix("docs/"));
    let is_missing = |page: &&str| *page != "SUMMARY.md" && !summary.contains(&format!("({page})"));
    let missing: Vec<_> = pages.filter(is_missing).collect();
    assert!(missing.is_empty(), "add {missing:?} to docs/SUMMARY.md");
    Ok(())
}

#[test]
fn the_main_guides_have_programs_that_run_in_every_language() -> TestResult {
    let documents = documents()?;
    for guide in GUIDES {
        let page = &documents[&format!("docs/{guide}.md")];
        for language in LANGUAGES {
            let (all, marked) = count_programs(page, language);
            assert!(all > 0, "{guide}.md has no {language} program");
            assert_eq!(all, marked, "mark each {language} program in {guide}.md");
        }
    }
    Ok(())
}

/// Its other code blocks are fragments, so it isn't among `GUIDES`.
#[test]
fn the_table_guide_has_a_program_that_runs_in_every_language() -> TestResult {
    let page = &documents()?["docs/tables.md"];
    for language in LANGUAGES {
        let (_, marked) = count_programs(page, language);
        assert!(marked > 0, "mark the {language} program in tables.md");
    }
    Ok(())
}

#[test]
fn a_mark_covers_one_program_per_language_before_the_next_heading() {
    let (mark, code) = ("<!-- CI: prints \"a\" -->\n", "```js\na\n```\n");
    let page = format!("{code}{mark}{code}{code}{mark}\n## Next\n{code}");
    assert_eq!(count_programs(&page, "js"), (4, 1));
}

/// Returns how many code blocks a page has in `language`, and how many of them CI runs.
fn count_programs(page: &str, language: &str) -> (usize, usize) {
    let fence = format!("```{language}\n");
    let marked = page.split("<!-- CI: ").skip(1);
    let marked = marked.filter_map(|it| it.split("\n## ").next());
    let marked = marked.filter(|it| it.contains(&fence)).count();
    (page.matches(&fence).count(), marked)
}
