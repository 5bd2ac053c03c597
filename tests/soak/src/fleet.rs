//! The node processes and their roles.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use futures_util::future::select_all;

use super::messages::NUMBERS_PER_PROCESS;
use super::server::{Messages, Server};
use coordinator_harness::process::Event;
use coordinator_harness::{Program, Proxy};

/// The durable topic.
pub(super) const DURABLE: &str = "durable";
/// The non-durable topic.
pub(super) const NEWS: &str = "news";
/// The number of shards in the keyspace.
pub(super) const SHARDS: usize = 24;
pub(super) const ELECTIONS: [&str; 2] = ["a", "b"];
/// Shorter than the default, so that leases expire often.
const TTL_MS: u64 = 1_000;

/// The configuration and workload of a node.
struct Role {
    member: Option<&'static str>,
    /// Whether the node connects through a fault-injecting proxy.
    proxied: bool,
    messages: Messages,
    commands: &'static [&'static str],
    /// The topic that the node publishes to, and the publish options.
    publishes: Option<(&'static str, &'static str)>,
}

const WORK: &[&str] =
    &["lead a every=20", "lead b every=20", "hold l every=10 for=30", "shards k 24 every=100"];

/// The last two roles only subscribe, and are never killed.
const ROLES: &[Role] = &[
    Role {
        member: Some("n0"),
        proxied: false,
        messages: Messages::Durable,
        commands: WORK,
        publishes: Some((DURABLE, "every=20 size=100 each=1")),
    },
    Role {
        member: Some("n1"),
        proxied: true,
        messages: Messages::Durable,
        commands: WORK,
        publishes: Some((DURABLE, "every=50 size=9000 each=1")),
    },
    Role {
        member: Some("n2"),
        proxied: false,
        messages: Messages::Live,
        commands: WORK,
        publishes: Some((NEWS, "every=10 size=100 each=1")),
    },
    Role {
        member: None,
        proxied: true,
        messages: Messages::Live,
        commands: WORK,
        publishes: Some((NEWS, "every=200 size=20000 each=1")),
    },
    Role {
        member: None,
        proxied: false,
        messages: Messages::Live,
        commands: WORK,
        publishes: Some((NEWS, "every=1000 size=100000 each=1")),
    },
    Role {
        member: Some("log"),
        proxied: true,
        messages: Messages::Durable,
        commands: &["subscribe durable start=oldest"],
        publishes: None,
    },
    SUBSCRIBER,
];

/// The roles on SQLite, which has no network or durable bus.
const FILE_ROLES: &[Role] = &[
    file_worker("n0"),
    file_worker("n1"),
    file_worker("n2"),
    file_worker("n3"),
    Role { member: None, ..file_worker("") },
    SUBSCRIBER,
];

const SUBSCRIBER: Role = Role {
    member: Some("subscriber"),
    proxied: false,
    messages: Messages::Live,
    commands: &["subscribe news capacity=8192"],
    publishes: None,
};

const fn file_worker(member: &'static str) -> Role {
    Role {
        member: Some(member),
        commands: WORK,
        publishes: Some((NEWS, "every=200 size=100 each=1")),
        ..SUBSCRIBER
    }
}

/// The number of nodes that may be killed.
pub(super) const KILLABLE: usize = 5;

/// A node and its current process.
pub(super) struct Node {
    role: &'static Role,
    index: usize,
    starts: u64,
    pub(super) proxy: Option<Proxy>,
    /// The running process, or `None` if it has exited and hasn't been restarted yet.
    pub(super) program: Option<Program>,
    pub(super) suspended: bool,
    /// Whether the process is expected to exit because it was killed or asked to shut down.
    pub(super) is_exiting: bool,
}

impl Node {
    /// Returns the name that identifies the current process in the lease history.
    pub(super) fn process_name(&self) -> String {
        format!("{}/{}", self.index, self.starts)
    }

    /// Returns whether the node only subscribes.
    pub(super) fn listens(&self) -> bool {
        self.role.publishes.is_none()
    }

    /// Returns the process's resident memory in megabytes, if available.
    pub(super) fn megabytes(&self) -> Option<f64> {
        let id = self.program.as_ref()?.id();
        let text = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        let line = text.lines().find(|line| line.starts_with("VmRSS:"))?;
        let kilobytes: f64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kilobytes / 1024.0)
    }
}

/// All nodes.
pub(super) struct Fleet {
    pub(super) nodes: Vec<Node>,
    server: Server,
    program: PathBuf,
    other_version: Option<PathBuf>,
}

impl Fleet {
    /// Starts all nodes.
    pub(super) fn start(
        server: &Server,
        program: &Path,
        other_version: Option<&Path>,
    ) -> io::Result<Self> {
        let mut fleet = Self {
            nodes: Vec::new(),
            server: server.clone(),
            program: program.to_path_buf(),
            other_version: other_version.map(Path::to_path_buf),
        };
        let roles = if server.is_file() { FILE_ROLES } else { ROLES };
        for (index, role) in roles.iter().enumerate() {
            let address = server.address().filter(|_| role.proxied);
            let proxy = address.map(Proxy::to).transpose()?;
            fleet.nodes.push(Node {
                role,
                index,
                starts: 0,
                proxy,
                program: None,
                suspended: false,
                is_exiting: false,
            });
            fleet.start_node(index)?;
        }
        Ok(fleet)
    }

    /// Starts a new process for a node.
    pub(super) fn start_node(&mut self, index: usize) -> io::Result<()> {
        let node = &self.nodes[index];
        let (role, starts) = (node.role, node.starts + 1);
        let port = node.proxy.as_ref().map(Proxy::port);
        let url = self.server.url_of_node(port, role.messages);
        let mut commands: Vec<String> =
            role.commands.iter().map(|&command| command.to_owned()).collect();
        if let Some((topic, settings)) = role.publishes {
            let from = (index as u64 * 10_000 + starts) * NUMBERS_PER_PROCESS + 1;
            commands.push(format!(
                "publish {topic} {} from={from} {settings}",
                NUMBERS_PER_PROCESS - 1
            ));
        }
        // Switch versions on each restart, to cover mixed fleets, upgrades and downgrades.
        let runs_other_version = (index as u64 + starts).is_multiple_of(2);
        let program = self.other_version.as_ref().filter(|_| runs_other_version);
        let program = program.unwrap_or(&self.program);
        let program = node_program(program, &url, role.member, &commands)?;
        let node = &mut self.nodes[index];
        node.starts = starts;
        node.suspended = false;
        node.is_exiting = false;
        node.program = Some(program);
        Ok(())
    }

    /// Starts an extra node that reads the whole log.
    pub(super) fn start_reader(&self) -> io::Result<Program> {
        let commands = ["subscribe durable start=oldest".to_owned()];
        let url = self.server.url_of_node(None, Messages::Durable);
        node_program(&self.program, &url, None, &commands)
    }

    /// Waits for the next event from any node. `None` means that the node has exited. Cancel safe.
    pub(super) async fn next(&mut self) -> (usize, Option<Event>) {
        let running = self.nodes.iter_mut().enumerate().filter_map(|(index, node)| {
            let program = node.program.as_mut()?;
            Some(Box::pin(async move { (index, program.next().await) }))
        });
        let running: Vec<_> = running.collect();
        if running.is_empty() {
            return std::future::pending().await;
        }
        select_all(running).await.0
    }
}

fn node_program(
    program: &Path,
    url: &str,
    member: Option<&str>,
    commands: &[String],
) -> io::Result<Program> {
    let mut command = Command::new(program);
    command.args(["--url", url, "--ttl", &TTL_MS.to_string()]);
    if let Some(member) = member {
        command.args(["--member", member]);
    }
    Program::start(command.args(commands))
}
