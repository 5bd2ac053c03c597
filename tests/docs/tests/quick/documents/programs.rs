//! Runs the Rust programs that the manual marks for CI. The packages' own tests run the Python and
//! Node versions.
//!
//! `build.rs` generates a module with one test for each program. That test starts this executable
//! again to call the program's `main`, so that it has its own directory, environment and output.

mod tenants;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{self, Child, Command, Stdio};
use std::sync::mpsc::{self, Sender};
use std::time::Duration;
use std::{env, thread};

use coordinator_harness::{Redis, postgres};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

use crate::documents::TestResult;

#[allow(clippy::pedantic, clippy::unit_arg, reason = "examples are written for brevity")]
#[allow(clippy::print_stdout, clippy::print_stderr, reason = "the tests read their output")]
mod generated {
    use super::check;

    include!(concat!(env!("OUT_DIR"), "/programs.rs"));
}

const IS_CHILD: &str = "COORDINATOR_TEST_RUN_MAIN";
const DEADLINE: Duration = Duration::from_secs(60);
const TABLES: &str = "create table tenants as select 'acme' as id, '@every 1s' as cron";

fn check(
    module: &str,
    main: fn() -> anyhow::Result<()>,
    source: &str,
    mark: &str,
    setup: &str,
) -> TestResult {
    if env::var_os(IS_CHILD).is_some() {
        return Ok(main()?);
    }
    let (_, module) = module.split_once("::").ok_or("not in a module")?;
    let mut command = Command::new(env::current_exe()?);
    command.args([&format!("{module}::runs"), "--exact", "--nocapture"]);
    let directory = tempfile::tempdir()?;
    command.env(IS_CHILD, "1").current_dir(&directory);
    if source.contains("REDIS_URL") {
        return run_on_redis(&mut command, source, mark);
    }
    if !source.contains("DATABASE_URL") {
        return run(&mut command, source, mark);
    }
    let Some(server) = postgres::shared() else {
        return Ok(());
    };
    let suffix = module.rsplit(':').next().unwrap_or_default();
    let name = format!("manual_{}_{suffix}", process::id());
    let url = Path::new(server.split('?').next().unwrap_or_default()).with_file_name(&name);
    execute(&server, &format!("create database {name}"))?;
    let url = url.to_string_lossy();
    let query = if source.contains("durable=true") { "?durable=true" } else { "" };
    let result = execute(&url, &format!("{TABLES}; {setup}"))
        .and_then(|()| run(command.env("DATABASE_URL", format!("{url}{query}")), source, mark));
    execute(&server, &format!("drop database {name} with (force)"))?;
    result
}

#[tokio::main(flavor = "current_thread")]
async fn run_on_redis(command: &mut Command, source: &str, mark: &str) -> TestResult {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let url = format!("{}?trust_empty_store=true", server.url());
    run(command.env("REDIS_URL", url), source, mark)
}

fn run(command: &mut Command, source: &str, mark: &str) -> TestResult {
    let expected = mark.split('"').nth(1).ok_or("the mark quotes no text")?;
    let members = ["a", "b"].into_iter();
    let members = members.take(if source.contains("MEMBER") { 2 } else { 1 });
    let (sender, lines) = mpsc::channel();
    let programs = members.map(|name| Program::start(command.env("MEMBER", name), sender.clone()));
    let mut programs = programs.collect::<TestResult<Vec<_>>>()?;
    drop(sender);
    let missing = |error| format!("the program didn't print {expected:?}: {error}");
    let next_line = || lines.recv_timeout(DEADLINE).map_err(missing);
    while !next_line()?.contains(expected) {}
    if mark.ends_with("and exits") {
        assert!(programs[0].0.wait()?.success());
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn execute(url: &str, sql: &str) -> TestResult {
    let mut connection = PgConnection::connect(url).await?;
    connection.execute(AssertSqlSafe(sql)).await?;
    Ok(connection.close().await?)
}

/// A process that is killed when this is dropped.
struct Program(Child);

impl Program {
    fn start(command: &mut Command, lines: Sender<String>) -> TestResult<Self> {
        let mut program = Self(command.stdout(Stdio::piped()).spawn()?);
        let output = BufReader::new(program.0.stdout.take().ok_or("no output")?);
        let mut output = output.lines().map_while(Result::ok);
        thread::spawn(move || output.try_for_each(|line| lines.send(line)));
        Ok(program)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}
