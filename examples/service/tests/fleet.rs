//! Runs service processes against a real Postgres server.
#![cfg(unix)]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use coordinator_harness::Postgres;
use rustix::process::{Pid, Signal, kill_process};
use sqlx::PgPool;

const LIMIT: Duration = Duration::from_secs(60);

struct Service {
    process: Child,
    log: Receiver<String>,
    address: String,
}

impl Service {
    fn start(url: &str) -> Result<Self> {
        let mut process = Command::new(env!("CARGO_BIN_EXE_coordinator-service"))
            .env_clear()
            .envs([("DATABASE_URL", url), ("LISTEN", "127.0.0.1:0")])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(process.stdout.take().context("no output")?);
        let (sender, log) = channel();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let mut service = Self { process, log, address: String::new() };
        service.address = service.logs("listening on ")?;
        Ok(service)
    }

    /// Waits for a log line containing `text`, and returns the rest of the line.
    fn logs(&self, text: &'static str) -> Result<String> {
        loop {
            if let Some((_, rest)) = self.log.recv_timeout(LIMIT).context(text)?.split_once(text) {
                return Ok(rest.to_owned());
            }
        }
    }

    fn request(&self, request: &str, status: &str) -> Result<String> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        ensure!(response.split(' ').nth(1) == Some(status), "{response}");
        Ok(response)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

#[tokio::test]
async fn payments_apply_once_across_sigterm_and_shard_failures_are_reported() -> Result<()> {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let mut first = Service::start(&server.url())?;
    first.logs("cleaned up")?;
    let second = Service::start(&server.url())?;
    second.request("GET /healthz", "200")?;
    second.request("POST /pay/nobody/1", "400")?;
    for account in 0..32 {
        first.request(&format!("POST /pay/{account}/1"), "202")?;
    }

    kill_process(Pid::from_child(&first.process), Signal::TERM)?;
    first.logs("shut down")?;
    assert!(first.process.wait()?.success());
    second.logs("cleaned up")?;
    for account in 0..32 {
        second.request(&format!("POST /pay/{account}/100"), "202")?;
    }
    let pool = PgPool::connect(&server.url()).await?;
    let until_booked = "do $$ begin
        while exists (select from payments where booked is null) loop perform pg_sleep(0.05); end loop;
    end $$";
    tokio::time::timeout(LIMIT, sqlx::query(until_booked).execute(&pool)).await??;
    let balances: Vec<i64> =
        sqlx::query_scalar("select cents from balances").fetch_all(&pool).await?;
    assert_eq!(balances, [101; 32]);

    sqlx::query("drop table balances").execute(&pool).await?;
    assert!(second.logs("failures=2")?.contains("does not exist"));
    assert!(second.request("GET /readyz", "200")?.contains("does not exist"));
    Ok(())
}

#[tokio::test]
async fn a_request_in_flight_at_sigterm_can_lock_and_publish() -> Result<()> {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let mut service = Service::start(&server.url())?;
    service.logs("cleaned up")?;
    service.request("POST /pay/7/10", "202")?;
    let mut request = TcpStream::connect(&service.address)?;
    request.set_read_timeout(Some(LIMIT))?;
    let mut responses = BufReader::new(request.try_clone()?).lines();
    request.write_all(
        b"POST /refund/7 HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n",
    )?;
    let mut next_status = || -> Result<String> {
        let status = responses.find(|line| !line.as_ref().is_ok_and(String::is_empty));
        Ok(status.context("no response")??)
    };
    assert_eq!(next_status()?, "HTTP/1.1 100 Continue");

    kill_process(Pid::from_child(&service.process), Signal::TERM)?;
    service.logs("shutting down")?;
    request.write_all(b"4")?;
    assert_eq!(next_status()?, "HTTP/1.1 202 Accepted");
    assert!(service.process.wait()?.success());
    Ok(())
}
