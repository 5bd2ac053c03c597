//! Formats mutants, results and exempt rules as Markdown tables.

use std::fs;

use super::list::{EXEMPTIONS, Mutant};
use super::search::Verdict;
use crate::error::Error;
use crate::{process, report};

const COLUMNS: [&str; 4] = ["mutant", "rule", "description", "world"];

/// Lists each mutant with the invariants that are expected to catch it.
pub(super) fn list(mutants: impl Iterator<Item = Mutant>) -> String {
    let rows = mutants.map(|mutant| row(&mutant, [mutant.caught_by.join(" or ")]));
    let head = [&COLUMNS[..], &["must be caught by"]].concat();
    report::table(&head, &rows.collect::<Vec<_>>())
}

/// Lists each mutant with the invariant that caught it and the number of seeds it took.
pub(super) fn results(mutants: &[Mutant], verdicts: &[Verdict]) -> String {
    let rows = mutants.iter().zip(verdicts);
    let rows = rows.map(|(mutant, verdict)| row(mutant, verdict_cells(verdict)));
    let head = [&COLUMNS[..], &["caught by", "seeds"]].concat();
    report::table(&head, &rows.collect::<Vec<_>>())
}

/// Lists the rules that have no mutant.
pub(super) fn exemptions() -> String {
    let rows = EXEMPTIONS.iter();
    let rows = rows.map(|&(rule, reason)| vec![rule.to_owned(), reason.to_owned()]);
    report::table(&["exempt rule", "reason"], &rows.collect::<Vec<_>>())
}

/// Saves the results and exemptions next to the workspace copy.
pub(super) fn write_report(results: &str) -> Result<(), Error> {
    let path = process::target_dir().join("mutants/report.md");
    fs::write(&path, format!("# Mutants\n\n{results}\n{}", exemptions()))
        .map_err(Error::io(format!("write {}", path.display())))?;
    println!("wrote {}", path.display());
    Ok(())
}

fn row(mutant: &Mutant, extra: impl IntoIterator<Item = String>) -> Vec<String> {
    let common = [
        format!("`{}`", mutant.name),
        mutant.rules.join(", "),
        mutant.description.to_owned(),
        mutant.world.to_owned(),
    ];
    common.into_iter().chain(extra).collect()
}

fn verdict_cells(verdict: &Verdict) -> [String; 2] {
    match verdict {
        Verdict::Caught { invariant, tried, .. } => [invariant.clone(), tried.to_string()],
        Verdict::Clean { seeds } => ["nothing".to_owned(), format!("> {seeds}")],
        Verdict::Inconclusive(_) => ["no verdict".to_owned(), "?".to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::list::all;

    fn cells(table: &str) -> Vec<Vec<&str>> {
        let lines = table.lines().skip(2);
        lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect()
    }

    #[test]
    fn lists_every_mutant() {
        let mutants = all();
        let table = list(mutants.iter().copied());
        let rows = cells(&table);
        assert_eq!(rows.len(), mutants.len());
        for (row, mutant) in rows.iter().zip(&mutants) {
            let (rules, invariants) = (mutant.rules.join(", "), mutant.caught_by.join(" or "));
            assert_eq!(row[0].trim_matches('`'), mutant.name);
            assert_eq!(row[1..], [&rules, mutant.description, mutant.world, &invariants]);
        }
    }

    #[test]
    fn lists_every_exemption() {
        let expected = EXEMPTIONS.iter().map(|&(rule, reason)| vec![rule, reason]);
        assert_eq!(cells(&exemptions()), expected.collect::<Vec<_>>());
    }

    #[test]
    fn results_show_the_invariant_and_seed_count() {
        let lines = ["violated ONE-LEADER seed=3 tried=4", "clean seeds=20"];
        let table = results(&all()[..2], &lines.map(|line| Verdict::read(line).unwrap()));
        let rows = cells(&table);
        assert_eq!(rows[0][4..], ["ONE-LEADER", "4"]);
        assert_eq!(rows[1][4..], ["nothing", "> 20"]);
    }
}
