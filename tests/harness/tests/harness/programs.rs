//! Observing, killing and suspending child processes.

use std::process::Command;
use std::time::Duration;

use coordinator_harness::Program;
use coordinator_harness::process::now;

use crate::support::{TIMEOUT, TestResult};

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

#[tokio::test]
async fn events_arrive_in_order_with_their_timestamps() -> TestResult {
    let mut program = Program::start(&mut shell("echo 5000000000 began; echo plain; exit 3"))?;
    let started_at = program.next().await.unwrap();
    assert_eq!((started_at.at, started_at.text.as_str()), (Duration::from_secs(5), "began"));
    let before = now();
    let plain = program.until("pl", TIMEOUT).await?;
    assert_eq!(plain.text, "plain");
    assert!(plain.at > Duration::from_secs(5) && plain.at <= before.max(now()));
    assert_eq!(program.end().await?.code(), Some(3));
    assert!(program.kill().is_err());
    Ok(())
}

#[tokio::test]
async fn skipped_events_can_still_be_read_and_a_missing_one_is_reported() -> TestResult {
    let mut program = Program::start(&mut shell("echo one; echo two; echo three"))?;
    assert_eq!(program.until("three", TIMEOUT).await?.text, "three");
    assert_eq!(program.until("one", TIMEOUT).await?.text, "one");
    assert_eq!(program.next().await.unwrap().text, "two");
    let missing = program.until("four", TIMEOUT).await.unwrap_err().to_string();
    assert!(missing.contains("stdout was closed"), "{missing}");
    Ok(())
}

#[tokio::test]
async fn a_suspended_program_prints_nothing_until_resumed() -> TestResult {
    let mut program = Program::start(&mut shell("while read -r word; do echo $word; done"))?;
    program.send("first")?;
    program.until("first", TIMEOUT).await?;
    program.suspend()?;
    program.send("second")?;
    assert!(program.until("second", Duration::from_millis(200)).await.is_err());
    program.resume()?;
    program.until("second", TIMEOUT).await?;
    Ok(())
}

#[tokio::test]
async fn a_killed_program_exits_with_sigkill() -> TestResult {
    let mut program = Program::start(&mut shell("echo up; exec sleep 600"))?;
    program.until("up", TIMEOUT).await?;
    let at = program.kill()?;
    assert!(at <= now());
    let ended = program.end().await?;
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&ended), Some(9));
    Ok(())
}
