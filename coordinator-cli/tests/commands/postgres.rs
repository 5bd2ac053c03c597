//! Starts a private Postgres server and runs SQL on it as the superuser.

use coordinator_servers::skip::found;
use coordinator_servers::{Binaries, Postgres, Template};

/// Returns `None` if the test must be skipped.
pub(crate) fn start_postgres(settings: &[(&str, &str)]) -> Option<Postgres> {
    let binaries = found("postgres-bin", Binaries::find())?;
    let template = Template::of_this_run(&binaries).unwrap();
    let template = template.unwrap_or_else(|| Template::make(binaries).unwrap());
    Some(Postgres::start(&template, settings).unwrap())
}

/// Runs SQL and returns one line per row, with columns separated by `|`.
#[track_caller]
pub(crate) fn psql(server: &Postgres, sql: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, sql).unwrap();
    let mut psql = server.binaries().command("psql");
    psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-d", &server.url(), "-f"]);
    let output = psql.arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}
