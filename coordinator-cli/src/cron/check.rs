//! The table that `--check` prints.

use std::io::{self, ErrorKind, Write as _};

use coordinator_node::Calendar;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::job::Job;

/// Keeps one long cell from widening every row.
const MAX_PADDING: usize = 48;

pub(super) fn print(jobs: &[Job]) -> anyhow::Result<()> {
    let now = Timestamp::now();
    let mut rows = vec![["NAME", "LINE", "SCHEDULE", "NEXT RUN"].map(String::from)];
    for job in jobs {
        rows.push(row(job, now)?);
    }
    match print_aligned(&rows) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => Ok(result?),
    }
}

fn print_aligned(rows: &[[String; 4]]) -> io::Result<()> {
    let [name_width, line_width, time_width] = [0, 1, 2].map(|column| {
        rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).min(MAX_PADDING)
    });
    for [name, line, time, next] in rows {
        writeln!(
            io::stdout(),
            "{name:name_width$}  {line:line_width$}  {time:time_width$}  {next}"
        )?;
    }
    Ok(())
}

fn row(job: &Job, now: Timestamp) -> anyhow::Result<[String; 4]> {
    let zone_name = job.settings.zone();
    let next = Calendar::new(&job.expression(), zone_name)?.next_after(now).map(|next| {
        let (zone, label) = match TimeZone::get(zone_name) {
            Ok(zone) => (zone, zone_name),
            Err(_) => (TimeZone::UTC, "UTC"),
        };
        format!("{} {label}", zone.to_datetime(next).strftime("%F %T"))
    });
    let lines: Vec<_> = job.lines.iter().map(usize::to_string).collect();
    Ok([job.name.clone(), lines.join(","), job.expression(), next.unwrap_or_default()])
}
