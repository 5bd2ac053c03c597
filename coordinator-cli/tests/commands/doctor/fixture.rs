//! Helpers for running `doctor` and checking its findings.

use std::process::{Child, Command};

use coordinator_node::Node;
pub(crate) use coordinator_servers::skip::found;
use serde_json::Value;

use crate::lab::binary;

/// Runs the command and returns its output. Asserts the exit code, and that the home directory
/// stays empty.
#[track_caller]
pub(crate) fn run(arguments: &[&str], code: i32) -> String {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(binary());
    let output = command.env_clear().env("HOME", home.path()).args(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert_eq!(home.path().read_dir().unwrap().count(), 0);
    assert!(!text.contains(['\x1b', '\u{9b}']) && !text.contains("hunter2"), "{text:?}");
    text
}

#[track_caller]
pub(crate) fn assert_output(arguments: &[&str], code: i32, words: &str) {
    let text = run(arguments, code);
    assert!(text.contains(words), "{text}");
}

#[track_caller]
pub(crate) fn doctor(url: &str, code: i32) -> Findings {
    let text = run(&["doctor", "--json", "--backend", url], code);
    Findings(serde_json::from_str(&text).expect(&text))
}

pub(crate) struct Findings(Value);

impl Findings {
    #[track_caller]
    pub(crate) fn has(&self, level: &str, check: &str, words: &str) -> &Self {
        let mut all = self.0["findings"].as_array().unwrap().iter();
        let found = all.find(|it| {
            it["level"] == level && it["check"] == check && it.to_string().contains(words)
        });
        assert!(
            found.is_some(),
            "no {level} finding for {check} containing `{words}` in {:#}",
            self.0
        );
        self
    }
}

/// Starts a member with terminal escape codes in its version, and checks that `doctor` lists it.
pub(crate) async fn seen_member(url: &str) -> Node {
    let node = Node::builder("default").url(url).metadata("version", "1.4\x1b[2J\u{9b}");
    let node = node.metadata("secret", "hunter2").weight(3).start().await.unwrap();
    doctor(url, 0).has("ok", "members", "1 with TTL 10s, weight 3").has(
        "ok",
        "members",
        node.id().as_str(),
    );
    assert_output(&["doctor", "--backend", url], 0, "version 1.4");
    assert_output(&["doctor", "--backend", url, "--group", "other"], 0, "none in group `other`");
    node
}

pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}
