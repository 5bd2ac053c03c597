//! Checks that the manual shows its samples exactly as they are tested.

use std::fs;

use coordinator_docs::tree::{self, root};

use crate::documents::TestResult;

#[test]
fn the_deployment_page_matches_the_sample_files() -> TestResult {
    let page = fs::read_to_string(root().join("docs/cli.md"))?;
    for (language, path) in [
        ("ini", "examples/deploy/coordinator-cron.service"),
        ("dockerfile", "examples/deploy/Dockerfile"),
    ] {
        let sample = fs::read_to_string(root().join(path))?;
        assert!(
            page.contains(&format!("```{language}\n{sample}```\n")),
            "docs/cli.md differs from {path}"
        );
    }
    Ok(())
}

/// These examples need crates that the workspace doesn't have, so they are tagged `rs`, which rustdoc
/// skips. `cargo xtask hosts` runs the programs that they come from.
#[test]
fn the_examples_for_other_drivers_match_the_host_programs() -> TestResult {
    let page = fs::read_to_string(root().join("docs/fencing-with-other-drivers.md"))?;
    let hosts = root().join("tests/hosts");
    let mut programs = String::new();
    for path in tree::files(&hosts, &["rs"])? {
        programs += &fs::read_to_string(hosts.join(path))?;
    }
    let blocks = page.split("```rs\n").skip(1);
    let examples: Vec<_> = blocks.filter_map(|it| it.split("```").next()).collect();
    assert!(!examples.is_empty(), "no examples found");
    for example in examples {
        assert!(programs.contains(example), "no host contains:\n{example}");
    }
    Ok(())
}
