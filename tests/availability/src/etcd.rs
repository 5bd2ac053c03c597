//! A three-member etcd cluster, and contenders that use its own client, `etcdctl lock`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use coordinator_servers::{Error, Folder, Port, find_program};
use serde_json::Value;

use crate::observer::HOLDER;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the path of `etcd` or `etcdctl`.
pub(crate) fn find(name: &str) -> Result<PathBuf, Error> {
    find_program(name, &[]).ok_or_else(|| Error::Missing(format!("`{name}` is not installed")))
}

#[derive(Debug)]
pub(crate) struct Cluster {
    members: Vec<Member>,
    folder: Folder,
}

#[derive(Debug)]
struct Member {
    process: Option<Process>,
    client_port: Port,
    peer_port: Port,
}

/// A child process that is killed on drop.
#[derive(Debug)]
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Cluster {
    pub(crate) fn start() -> Result<Self> {
        let member =
            |_| Ok(Member { process: None, client_port: Port::free()?, peer_port: Port::free()? });
        let mut cluster = Self {
            members: (0..3).map(member).collect::<Result<_>>()?,
            folder: Folder::new(None)?,
        };
        cluster.start_again()?;
        Ok(cluster)
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let address = |it: &Member| (Ipv4Addr::LOCALHOST, it.client_port.number()).into();
        self.members.iter().map(address).collect()
    }

    /// Kills every member.
    pub(crate) fn crash(&mut self) {
        for member in &mut self.members {
            member.process = None;
        }
    }

    /// Kills the Raft leader, and returns its index.
    pub(crate) fn crash_leader(&mut self) -> Result<usize> {
        let mut status = etcdctl(&self.addresses())?;
        let output = status.args(["endpoint", "status", "-w", "json"]).output()?;
        let is_leader = |it: &Value| it["Status"]["leader"] == it["Status"]["header"]["member_id"];
        let members: Vec<Value> = serde_json::from_slice(&output.stdout)?;
        ensure!(members.len() == 3, "an etcd member is not responding");
        let leader = members.iter().position(is_leader);
        let leader = leader.context("etcd has no leader")?;
        self.members[leader].process = None;
        Ok(leader)
    }

    /// Starts every member, and waits until the cluster accepts writes.
    pub(crate) fn start_again(&mut self) -> Result<()> {
        for index in 0..self.members.len() {
            let mut command = self.command(index)?;
            let process = Process(self.folder.spawn(&index.to_string(), &mut command)?);
            self.members[index].process = Some(process);
        }
        self.wait_until_writable()
    }

    pub(crate) fn wait_until_writable(&self) -> Result<()> {
        let (began, mut put) = (Instant::now(), etcdctl(&self.addresses())?);
        put.args(["--command-timeout=500ms", "put", "ready", "yes"]);
        while !put.output()?.status.success() {
            ensure!(began.elapsed() < START_TIMEOUT, "etcd rejects writes");
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn command(&self, index: usize) -> Result<Command> {
        let url = |port: &Port| format!("http://127.0.0.1:{}", port.number());
        let peers = self.members.iter().enumerate();
        let peers: Vec<_> =
            peers.map(|(index, it)| format!("m{index}={}", url(&it.peer_port))).collect();
        let member = &self.members[index];
        let (client, peer) = (url(&member.client_port), url(&member.peer_port));
        let mut command = Command::new(find("etcd")?);
        command
            .env_clear()
            .arg("--data-dir")
            .arg(self.folder.path().join(format!("m{index}")))
            .arg(format!("--name=m{index}"))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={peer}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .arg(format!("--initial-cluster={}", peers.join(",")))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(command)
    }
}

/// Runs a program while it holds a lock, and contends again after losing it, like `exec --elect`.
#[derive(Debug)]
pub(crate) struct Contender {
    /// Dropping this stops the thread.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Contender {
    pub(crate) fn start(
        endpoints: &[SocketAddr],
        name: &str,
        ttl: Duration,
        folder: &Path,
    ) -> Result<Self> {
        // Without a command, the client prints a line when it has the lock, and exits when its
        // session expires. That closes the program's stdin.
        let mut client = etcdctl(endpoints)?;
        client.args(["lock", &format!("--ttl={}", ttl.as_secs()), name]);
        client.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut program = Command::new("sh");
        program.args(["-c", &format!("read -r key && {HOLDER}"), name]);
        program.current_dir(folder);
        let (stop, stopped) = mpsc::channel::<()>();
        let thread = thread::spawn(move || {
            loop {
                let mut client = Process(client.spawn()?);
                let output = client.0.stdout.take().context("no pipe")?;
                let _program = Process(program.stdin(output).spawn()?);
                while client.0.try_wait()?.is_none() {
                    if stopped.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                        return Ok(());
                    }
                }
            }
        });
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        self.stop = None;
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn etcdctl(endpoints: &[SocketAddr]) -> Result<Command> {
    let endpoints: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
    let mut command = Command::new(find("etcdctl")?);
    command
        .env_clear()
        .env("ETCDCTL_API", "3")
        .arg(format!("--endpoints={}", endpoints.join(",")))
        .stdin(Stdio::null());
    Ok(command)
}
