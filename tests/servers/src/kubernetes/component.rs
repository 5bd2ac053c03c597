//! One process of a control plane.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::error::Error;
use crate::folder::Folder;
use crate::programs;

/// A control plane process, which is killed on drop.
#[derive(Debug)]
pub struct KubernetesComponent {
    process: Child,
    log: PathBuf,
}

impl KubernetesComponent {
    /// Starts a process. Its arguments must mention `folder`, or the folder's cleaner won't stop it.
    pub(super) fn start(name: &str, mut command: Command, folder: &Folder) -> Result<Self, Error> {
        let log = folder.path().join(format!("{name}.log"));
        let file = File::create(&log).map_err(Error::at("create", &log))?;
        // Inherited variables could point the process at a real cluster.
        command.env_clear().env("GOGC", "300").current_dir(folder.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file);
        let process = folder.spawn(name, &mut command)?;
        Ok(Self { process, log })
    }

    /// Returns everything that the process has logged.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Sends `SIGTERM`, unless the process has exited.
    pub fn terminate(&mut self) -> Result<(), Error> {
        if self.has_exited() {
            return Ok(());
        }
        programs::signal("TERM", &[self.process.id()])
    }

    /// Kills the process and waits for it to exit.
    pub fn kill(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }

    pub(super) fn has_exited(&mut self) -> bool {
        !matches!(self.process.try_wait(), Ok(None))
    }
}

impl Drop for KubernetesComponent {
    fn drop(&mut self) {
        self.kill();
        drop(fs::remove_file(self.log.with_extension("pid")));
    }
}
