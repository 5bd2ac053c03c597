use std::time::Duration;

use coordinator_core::{FencingToken, Position};
use coordinator_node::{Node, NodeBuilder, ShardConfig};
pub(crate) use coordinator_servers::skip::found;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::command::{binary, isolate};

/// Contains characters that are special in keys, patterns and hash tags.
pub(crate) const GROUP: &str = "Shop/%*}";
/// A name that, if printed unescaped, would clear the terminal, inject HTML, and break metric
/// labels and history entries.
pub(crate) const ODD_NAME: &str = "<img src=x>\"\x1b[2J\u{9b}\t\n%09";
const DEADLINE: Duration = Duration::from_secs(90);

pub(crate) struct Fleet {
    pub(crate) url: String,
    pub(crate) home: TempDir,
}

impl Fleet {
    pub(crate) fn new() -> Self {
        let home = TempDir::new_in(coordinator_servers::memory_dir()).unwrap();
        let url = format!("sqlite:{}/fleet.db", home.path().display());
        Self { url, home }
    }

    pub(crate) fn at(url: String) -> Self {
        Self { url, ..Self::new() }
    }

    pub(crate) fn builder(&self, name: &str) -> NodeBuilder {
        Node::builder(GROUP).url(&self.url).member(name).ttl(Duration::from_secs(30))
    }

    /// Starts a node that campaigns for `scheduler`, serves the four `orders` shards, and appends
    /// its name to their checkpoints.
    pub(crate) async fn worker(&self, name: &'static str) -> Node {
        let node = self.builder(name).keep_history().drain_on_request().start().await.unwrap();
        tokio::spawn(node.election("scheduler").run(|term| async move {
            term.draining().await;
            Ok(())
        }));
        let orders = ShardConfig::new("orders", 4)
            .grace_period(Duration::ZERO)
            .reshard_interval(Duration::from_millis(100));
        tokio::spawn(node.sharding(orders).run(move |shard| async move {
            let before: Option<String> = shard.load().await?;
            shard.save(before.unwrap_or_default() + name).await?;
            shard.draining().await;
            Ok(())
        }));
        self.until("history orders", |all| all.iter().any(|it| it["to"] == name)).await;
        self.until("history scheduler", |all| !all.is_empty()).await;
        node
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        self.prepare(Command::new(binary()), line)
    }

    /// Builds an `exec` command that runs a shell script in the home directory.
    pub(crate) fn exec(&self, options: &str, script: &str) -> Command {
        let mut command = self.command(&format!("exec --ttl 30s {options} -- /bin/sh -c"));
        command.arg(script).current_dir(self.home.path());
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command
    }

    /// Backdates the history or the failure reports, as if this much time had passed.
    pub(crate) async fn backdate(&self, keyspace: &str, time_field: usize, by: Duration) {
        let operator = self.builder("clock").operator().await.unwrap();
        let store = operator.backend().checkpoints.clone().unwrap();
        let keyspace = keyspace.into();
        let backdated = |line: &str| {
            let mut fields: Vec<_> = line.split('\t').map(str::to_owned).collect();
            let time: u128 = fields[time_field].parse().unwrap();
            fields[time_field] = (time - by.as_millis()).to_string();
            fields.join("\t") + "\n"
        };
        for (id, mut page) in store.list(operator.group(), &keyspace).await.unwrap() {
            let text: String = page.position.unwrap().as_str().lines().map(backdated).collect();
            page.position = Some(Position::new(text));
            page.fence = FencingToken::new(page.fence.get() + 1);
            assert!(store.replace(operator.group(), &keyspace, id, &page).await.unwrap());
        }
    }

    /// Builds a command that is detached from the test runner's terminal, so it doesn't pick up
    /// that terminal's size.
    pub(crate) fn detached(&self, line: &str) -> Command {
        let Some(setsid) = coordinator_servers::find_program("setsid", &[]) else {
            return self.command(line);
        };
        let mut command = Command::new(setsid);
        command.arg(binary());
        self.prepare(command, line)
    }

    fn prepare(&self, mut command: Command, line: &str) -> Command {
        command.args(line.split(' '));
        isolate(&mut command, self.home.path(), &self.url, GROUP);
        command
    }

    /// Asserts the exit code, and that the output contains `part` after collapsing repeated spaces.
    pub(crate) async fn assert_output(&self, line: &str, code: i32, part: &str) -> String {
        let output = with_timeout(self.command(line).output()).await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        let words: Vec<_> = text.split(' ').filter(|word| !word.is_empty()).collect();
        assert!(words.join(" ").contains(part), "{line}: no {part:?} in {text}");
        text
    }

    /// Runs [`Self::assert_output`] for each command in order.
    pub(crate) async fn assert_outputs(&self, steps: &[(&str, i32, &str)]) {
        for &(line, code, part) in steps {
            self.assert_output(line, code, part).await;
        }
    }

    pub(crate) async fn json(&self, line: &str) -> Value {
        let output = with_timeout(self.command(line).arg("--json").output()).await.unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    pub(crate) async fn until_positions(&self, wanted: &[&str]) {
        self.until("checkpoint list", |all| all.iter().map(|it| &it["position"]).eq(wanted)).await;
    }

    /// Waits until the JSON output of a command satisfies `wanted`.
    pub(crate) async fn until(&self, line: &str, wanted: impl Fn(&[Value]) -> bool) {
        let read = async || self.json(line).await.to_string();
        eventually(read, |text| wanted(&serde_json::from_str::<Vec<_>>(text).unwrap())).await;
    }
}

pub(crate) async fn eventually(read: impl AsyncFn() -> String, wanted: impl Fn(&str) -> bool) {
    let began = Instant::now();
    loop {
        let text = read().await;
        if wanted(&text) {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "timed out; last output: {text}");
        sleep(Duration::from_millis(200)).await;
    }
}

pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(DEADLINE, future).await.unwrap()
}

pub(crate) async fn line_with(output: Option<impl AsyncRead + Unpin>, part: &str) -> String {
    let mut lines = BufReader::new(output.unwrap()).lines();
    loop {
        let line = with_timeout(lines.next_line()).await.unwrap().unwrap();
        if line.contains(part) {
            return line;
        }
    }
}
