//! A temporary NATS server.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use coordinator_servers::{Cleaner, Folder, Tool};

pub(crate) struct Server {
    pub(crate) url: String,
    process: Child,
    cleaner: Option<Cleaner>,
    _folder: Folder,
}

impl Server {
    /// Reports the calling test as skipped and returns `None` if the server is not installed.
    pub(crate) fn start() -> Option<Self> {
        let program = Tool::Nats.or_skip()?;
        let folder = Folder::new(None).unwrap();
        let settings = "host: 127.0.0.1\nport: -1\nmax_payload: 4MB\njetstream { store_dir: data }";
        std::fs::write(folder.path().join("settings"), settings).unwrap();
        let mut command = Command::new(program);
        command.args(["-c", "settings"]).current_dir(folder.path());
        let mut process = command.stderr(Stdio::piped()).spawn().unwrap();
        let cleaner = Cleaner::of_process(process.id()).ok();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let url =
            log.find_map(|line| Some(format!("nats://{}", line.split_once("connections on ")?.1)));
        std::thread::spawn(move || log.count());
        Some(Self { url: url.unwrap(), process, cleaner, _folder: folder })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().ok();
        drop(self.cleaner.take());
        self.process.wait().ok();
    }
}
