//! A benchmark result, with its baseline and target.

use std::fmt;
use std::time::Duration;

/// The unit of a figure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Unit {
    PerSecond,
    Seconds,
    Percent,
    Count,
}

/// The performance target that a result should meet.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Target {
    /// Coordinator's result must be at least this multiple of the baseline.
    RatioAtLeast(f64),
    /// Coordinator's result must be at most this multiple of the baseline.
    RatioAtMost(f64),
    /// An absolute upper bound, in the same unit as the result.
    AtMost(f64),
    /// An absolute lower bound, in the same unit as the result.
    AtLeast(f64),
    /// No target; the figure is informational.
    Nothing,
}

/// A row in the results table.
#[derive(Debug, Clone)]
pub(crate) struct Figure {
    label: String,
    unit: Unit,
    baseline: Option<f64>,
    ours: f64,
    ratio: Option<f64>,
    target: Target,
    /// If set, this value is checked against the target instead of `ours`. For example, it can be
    /// the pessimistic end of a confidence interval.
    judged: Option<f64>,
}

impl Figure {
    /// Creates a figure from `(baseline, ours)` pairs, one per round.
    pub(crate) fn paired(label: &str, unit: Unit, rounds: &[(f64, f64)], target: Target) -> Self {
        let ratios = rounds.iter().map(|(baseline, ours)| ours / baseline).collect();
        Self {
            label: label.to_owned(),
            unit,
            baseline: Some(median(rounds.iter().map(|(baseline, _)| *baseline).collect())),
            ours: median(rounds.iter().map(|(_, ours)| *ours).collect()),
            ratio: Some(median(ratios)),
            target,
            judged: None,
        }
    }

    /// Creates a figure without a baseline.
    pub(crate) fn alone(label: impl Into<String>, unit: Unit, ours: f64, target: Target) -> Self {
        Self { label: label.into(), unit, baseline: None, ours, ratio: None, target, judged: None }
    }

    /// Sets the value to compare with the target.
    pub(crate) fn judged_by(self, judged: f64) -> Self {
        Self { judged: Some(judged), ..self }
    }

    fn is_met(&self) -> Option<bool> {
        let value = self.judged.unwrap_or(self.ours);
        match self.target {
            Target::RatioAtLeast(min) => self.ratio.map(|ratio| ratio >= min),
            Target::RatioAtMost(max) => self.ratio.map(|ratio| ratio <= max),
            Target::AtMost(max) => Some(value <= max),
            Target::AtLeast(min) => Some(value >= min),
            Target::Nothing => None,
        }
    }

    fn row(&self) -> [String; 6] {
        let shown = |value| Shown(self.unit, value).to_string();
        let target = match self.target {
            Target::RatioAtLeast(min) => format!("≥ {min} × baseline"),
            Target::RatioAtMost(max) => format!("≤ {max} × baseline"),
            Target::AtMost(max) => format!("≤ {}", shown(max)),
            Target::AtLeast(min) => format!("≥ {}", shown(min)),
            Target::Nothing => String::new(),
        };
        let met = match self.is_met() {
            Some(true) => "yes",
            Some(false) => "**no**",
            None => "",
        };
        [
            self.label.clone(),
            self.baseline.map_or_default(shown),
            shown(self.ours),
            self.ratio.map_or_default(|ratio| format!("{ratio:.2}")),
            target,
            met.to_owned(),
        ]
    }
}

/// A value, formatted in its most readable unit.
struct Shown(Unit, f64);

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0, self.1) {
            (Unit::PerSecond, n) if n < 10e3 => write!(f, "{n:.0} /s"),
            (Unit::PerSecond, n) if n < 1e6 => write!(f, "{:.1} k/s", n / 1e3),
            (Unit::PerSecond, n) => write!(f, "{:.2} M/s", n / 1e6),
            (Unit::Seconds, n) if n < 1e-3 => write!(f, "{:.0} µs", n * 1e6),
            (Unit::Seconds, n) if n < 1.0 => write!(f, "{:.1} ms", n * 1e3),
            (Unit::Seconds, n) => write!(f, "{n:.3} s"),
            (Unit::Percent, n) => write!(f, "{n:.1}%"),
            (Unit::Count, n) => write!(f, "{n:.2}"),
        }
    }
}

/// Formats the figures as a Markdown table.
pub(crate) fn table(figures: &[Figure]) -> String {
    let head = ["benchmark", "baseline", "ours", "ratio", "target", "met"].map(str::to_owned);
    let rule = [(); 6].map(|()| "---".to_owned());
    let rows = figures.iter().map(Figure::row);
    let lines = [head, rule].into_iter().chain(rows);
    let lines: Vec<_> = lines.map(|row| format!("| {} |", row.join(" | "))).collect();
    lines.join("\n")
}

/// Returns the median.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let (below, above) = ((values.len().max(1) - 1) / 2, values.len() / 2);
    match (values.get(below), values.get(above)) {
        (Some(a), Some(b)) => f64::midpoint(*a, *b),
        _ => f64::NAN,
    }
}

/// Returns the maximum, in seconds.
pub(crate) fn max_secs(durations: &[Duration]) -> f64 {
    durations.iter().max().map_or(f64::NAN, Duration::as_secs_f64)
}

/// Returns the median, in seconds.
pub(crate) fn median_secs(durations: &[Duration]) -> f64 {
    median(durations.iter().map(Duration::as_secs_f64).collect())
}
