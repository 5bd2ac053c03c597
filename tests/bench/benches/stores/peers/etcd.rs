//! A private single-member etcd cluster. Like the Postgres server, it keeps its data in the
//! temporary directory and flushes every commit.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};
use coordinator_harness::Program;
use coordinator_servers::{Folder, Port};

/// A server that is killed on drop.
pub(crate) struct Etcd {
    pub(crate) url: String,
    // Drop order matters: the process must exit before its files are removed.
    _process: Program,
    _folder: Folder,
    _ports: [Port; 2],
}

impl Etcd {
    pub(super) async fn start(program: &Path) -> Result<Self> {
        let (folder, ports) = (Folder::new(None)?, [Port::free()?, Port::free()?]);
        let [url, peer_url] =
            ports.each_ref().map(|port| format!("http://127.0.0.1:{}", port.number()));
        let mut command = Command::new(program);
        command
            .arg("--data-dir")
            .arg(folder.path())
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peer_url])
            .args(["--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .args(["--logger", "zap", "--log-outputs", "stdout"]);
        let mut process = Program::start(&mut command)?;
        let mut last_line = String::new();
        while !last_line.contains("serving client traffic") {
            let Some(event) = process.next().await else {
                bail!("etcd exited during startup: {last_line}");
            };
            last_line = event.text;
        }
        Ok(Self { url, _process: process, _folder: folder, _ports: ports })
    }
}
