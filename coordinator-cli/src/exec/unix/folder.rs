//! The temporary directory through which the supervisor and one program communicate.

use std::env;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tempfile::TempDir;
use tokio::net::{UnixListener, UnixSocket, UnixStream};

use super::checkpoints::{self, Guards, Server};
use super::holding::Variables;

const STATE: &str = "state";
const ACK: &str = "ack";
const SOCKET: &str = "socket";
pub(super) const WATCHDOG_SOCKET: &str = "parent";
/// Lets a program that switches to another user still read its state.
const MODE: u32 = 0o755;
/// Limits how much of the ack file is read, since reading a huge file would delay renewals. A
/// revision has at most 20 digits.
const MAX_ACK_BYTES: u64 = 1024;

/// Dropping this deletes the directory and stops serving checkpoints.
pub(super) struct Folder {
    directory: TempDir,
    /// Prevents systemd-tmpfiles from deleting the directory.
    lock: File,
    variables: Variables,
    checkpoints: Option<Server>,
    /// Listens until the watchdog has connected.
    watchdog: Option<UnixListener>,
}

impl Folder {
    /// Checks that [`Self::create`] can work, and tells a sandbox apart from a bad directory.
    pub(super) fn check() -> anyhow::Result<()> {
        UnixSocket::new_stream().context(
            "cannot create the Unix socket that supervises programs (under systemd, add AF_UNIX to \
             RestrictAddressFamilies)",
        )?;
        Self::create(&Variables::new(), None)?;
        Ok(())
    }

    /// Creates the directory in the first usable location. Containers with a read-only root
    /// filesystem often have nothing writable but `/dev/shm`.
    pub(super) fn create(variables: &Variables, guards: Option<&Guards>) -> anyhow::Result<Self> {
        let create = |parent: &Path| Self::create_in(parent, variables, guards);
        let mut fallbacks = ["RUNTIME_DIRECTORY", "XDG_RUNTIME_DIR"]
            .into_iter()
            .filter_map(env::var_os)
            .chain(["/tmp", "/dev/shm", "/var/tmp"].map(Into::into));
        create(&env::temp_dir())
            .or_else(|error| fallbacks.find_map(|parent| create(parent.as_ref()).ok()).ok_or(error))
            .context("cannot create a temporary directory (check TMPDIR)")
    }

    fn create_in(
        parent: &Path,
        variables: &Variables,
        guards: Option<&Guards>,
    ) -> io::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("lease-")
            .permissions(Permissions::from_mode(MODE))
            .tempdir_in(parent)?;
        let folder = Self {
            lock: lock(directory.path())?,
            variables: variables.clone(),
            checkpoints: guards
                .map(|guards| Server::start(&directory.path().join(SOCKET), guards))
                .transpose()?,
            watchdog: Some(UnixListener::bind(directory.path().join(WATCHDOG_SOCKET))?),
            directory,
        };
        folder.write_state()?;
        Ok(folder)
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Accepts the watchdog's connection, and then stops listening.
    pub(super) async fn accept_watchdog(&mut self) -> io::Result<UnixStream> {
        let listener = self.watchdog.take().ok_or(io::ErrorKind::NotConnected)?;
        loop {
            let (socket, _) = listener.accept().await?;
            if socket.peer_cred()?.uid() == rustix::process::geteuid().as_raw() {
                return Ok(socket);
            }
        }
    }

    /// Returns the environment variables that tell the program where its files are.
    pub(super) fn environment(&self) -> impl Iterator<Item = (&'static str, PathBuf)> {
        let socket = self.checkpoints.as_ref().map(|_| (checkpoints::VARIABLE, SOCKET));
        [("COORDINATOR_FILE", STATE), ("COORDINATOR_ACK", ACK)]
            .into_iter()
            .chain(socket)
            .map(|(variable, file)| (variable, self.path().join(file)))
    }

    pub(super) fn update(&mut self, variables: Variables) -> anyhow::Result<()> {
        self.variables = variables;
        self.restore()
            .and_then(|()| self.write_state())
            .with_context(|| format!("cannot write to {}", self.path().display()))
    }

    /// Returns whether the program's files exist. This is cheaper than [`Self::restore`].
    pub(super) fn is_complete(&self) -> bool {
        let exists = |file| self.path().join(file).exists();
        exists(STATE) && (self.checkpoints.is_none() || exists(SOCKET))
    }

    /// Recreates anything that a cleaner such as `tmpwatch` has deleted.
    pub(super) fn restore(&mut self) -> io::Result<()> {
        let inode = self.lock.metadata()?.ino();
        if !fs::symlink_metadata(self.path()).is_ok_and(|found| found.ino() == inode) {
            // This fails if another user has taken the name, so we never write to their directory.
            DirBuilder::new().mode(MODE).create(self.path())?;
            self.lock = lock(self.path())?;
        }
        let socket = self.path().join(SOCKET);
        if let Some(server) = &mut self.checkpoints
            && !socket.exists()
        {
            *server = Server::start(&socket, server.guards())?;
        }
        if !self.path().join(STATE).exists() {
            self.write_state()?;
        }
        Ok(())
    }

    /// Returns the revision that the program last acknowledged.
    pub(super) fn acked(&self) -> Option<u64> {
        let file = File::open(self.path().join(ACK)).ok()?;
        let text = io::read_to_string(file.take(MAX_ACK_BYTES)).ok()?;
        text.trim().parse().ok()
    }

    fn write_state(&self) -> io::Result<()> {
        let lines: Vec<_> =
            self.variables.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        let draft = self.path().join("draft");
        fs::write(&draft, lines.concat())?;
        fs::rename(&draft, self.path().join(STATE))
    }
}

fn lock(directory: &Path) -> io::Result<File> {
    let file = File::open(directory)?;
    file.try_lock().ok();
    Ok(file)
}
