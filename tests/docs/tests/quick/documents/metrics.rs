//! Checks the generated table in `docs/metrics.md`.

use std::fmt::Write;
use std::{env, fs};

use coordinator_docs::tree::root;
use coordinator_node::telemetry::{METRICS, MetricKind};

use crate::documents::TestResult;

#[test]
fn the_metrics_table_matches_the_code() -> TestResult {
    let path = root().join("docs/metrics.md");
    let text = fs::read_to_string(&path)?;
    let (before, rest) =
        text.split_once("begin -->\n").ok_or("the table's begin marker is missing")?;
    let (_, after) =
        rest.split_once("<!-- metrics: end").ok_or("the table's end marker is missing")?;
    let expected = format!("{before}begin -->\n{}<!-- metrics: end{after}", metrics()?);
    if env::var_os("COORDINATOR_UPDATE_DOCS").is_some() {
        fs::write(path, expected)?;
        return Ok(());
    }
    let hint = "COORDINATOR_UPDATE_DOCS=1 cargo test -p coordinator-docs";
    assert!(text == expected, "docs/metrics.md is out of date; run `{hint}`");
    Ok(())
}

fn metrics() -> TestResult<String> {
    let mut table = String::from("| Metric | Type | Labels | Description |\n|---|---|---|---|\n");
    for metric in METRICS {
        let kind = match metric.kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        };
        let labels: Vec<_> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
        let labels = labels.join(", ");
        writeln!(table, "| `{}` | {kind} | {labels} | {} |", metric.name, metric.help)?;
    }
    Ok(table)
}
