//! Checks for a SQLite database and its disk.

#[cfg(any(target_os = "linux", target_os = "macos"))]
mod locks;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use coordinator_core::{
    Backend, Claim, ClaimId, ErrorKind, FencingToken, Group, Instance, MIN_TTL,
};
use coordinator_node::sqlite::__private::read_only;
use coordinator_node::sqlite::{SqliteConfig, sqlite_version};

use super::common::{self, Member, NO_START};
use super::report::Report;

pub(super) async fn examine(report: &mut Report, url: &str, group: &Group) -> Result<()> {
    let config = SqliteConfig::from_url(url)?;
    let file = config.path().canonicalize().or_else(|_| std::path::absolute(config.path()))?;
    let run_directory = with_suffix(&file, "-run");
    let path = file.display();
    let folder = file.parent().unwrap_or(Path::new("/"));
    ensure!(
        folder.is_dir(),
        "directory `{}` does not exist; create it or use a different path",
        folder.display()
    );
    ensure!(
        file.metadata().ok().is_none_or(|metadata| metadata.is_file()),
        "`{path}` is not a file; use a URL such as sqlite:fleet.db"
    );

    report.reached = true;
    report.ok("version", format!("SQLite {} (single machine only)", sqlite_version()));
    #[cfg(unix)]
    {
        permissions(report, &file, &run_directory, folder);
        disk(report, folder)?;
    }

    let processes: Vec<_> = run_directory
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|pipe| reader_of(&pipe.path()))
        .collect();
    let names: Vec<_> = processes.iter().map(|id| format!("pid {id}")).collect();
    if cfg!(unix) {
        common::processes(report, &names);
    }

    // If processes are using the store, a missing file means that they have lost their data.
    let size = file.metadata().map(|metadata| metadata.len()).ok();
    if size.unwrap_or(0) == 0 && names.is_empty() {
        let state = if size.is_some() { "is empty" } else { "does not exist" };
        report
            .note("file", format!("`{path}` {state}"))
            .means("The next process to start will create the store.");
        return Ok(());
    }

    // A hard link without a `-run` directory can be read, but no process would start.
    #[cfg(unix)]
    if !run_directory.join("lock").exists()
        && file
            .metadata()
            .is_ok_and(|metadata| std::os::unix::fs::MetadataExt::nlink(&metadata) > 1)
    {
        report
            .problem("file", format!("`{path}` is a hard link, and has no `-run` directory"))
            .means(NO_START)
            .fix("use the same path or a symlink in every process, or remove the other links");
        return Ok(());
    }

    #[cfg(any(target_os = "linux", target_os = "macos"))]
    if locks::examine(report, &file, &processes).await {
        return Ok(());
    }
    open(report, config, &file, group).await
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut path = file.to_owned();
    path.as_mut_os_string().push(suffix);
    path
}

async fn open(report: &mut Report, config: SqliteConfig, file: &Path, group: &Group) -> Result<()> {
    let path = file.display();
    let started = Instant::now();
    match read_only(config).connect().await {
        Ok(backend) => {
            report.ok("file", format!("`{path}`, read in {:.0?}", started.elapsed()));
            fleet(report, backend, group).await
        }
        Err(error) => {
            report.problem("file", error.to_string()).means(NO_START);
            Ok(())
        }
    }
}

/// Returns the PID of a pipe's reader. Opening the pipe fails if that process has exited.
fn reader_of(pipe: &Path) -> Option<u32> {
    let (pid, _) = pipe.file_name()?.to_str()?.split_once('-')?;
    let pid = pid.parse().ok()?;
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, nix::libc::O_NONBLOCK);
    options.write(true).open(pipe).is_ok().then_some(pid)
}

async fn fleet(report: &mut Report, backend: Backend, group: &Group) -> Result<()> {
    if let Some(locks) = backend.locks {
        common::guarantees(report, &locks.guarantees());
        // Detect a quarantine by sending an untrusted renewal, which doesn't write anything.
        let claim = Claim::new(
            "doctor".into(),
            "doctor".into(),
            Instance::from_random(1),
            ClaimId::new(1),
            MIN_TTL,
        );
        let remaining = match locks.renew(&claim.untrusted(), FencingToken::new(1)).await {
            Ok(_) => Duration::ZERO,
            Err(error) => match error.kind() {
                ErrorKind::Quarantined { ends_within } => ends_within,
                _ => return Err(error.into()),
            },
        };
        common::quarantine(report, remaining);
    }
    if let Some(members) = backend.members {
        common::members(report, group, Member::live_in(&members.snapshot(group).await?));
    }
    Ok(())
}

#[cfg(unix)]
fn permissions(report: &mut Report, file: &Path, run_directory: &Path, folder: &Path) {
    use std::os::unix::fs::MetadataExt as _;

    use nix::unistd::{AccessFlags, access};

    const ROOT: u32 = 0;
    const GROUP_OR_WORLD_WRITABLE: u32 = 0o022;

    let journal = with_suffix(file, "-journal");
    let [lock, users, max_ttl, clock] =
        ["lock", "users", "max_ttl", "clock"].map(|name| run_directory.join(name));
    let needed = [file, &journal, run_directory, &lock, &users, &max_ttl, &clock];
    // For a missing file, check the closest existing ancestor.
    let needed =
        needed.map(|path| path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(folder));
    let paths_where = |is_denied: &dyn Fn(&Path) -> bool| {
        let mut names: Vec<_> = needed
            .iter()
            .filter(|path| is_denied(path))
            .map(|path| format!("`{}`", path.display()))
            .collect();
        names.sort();
        names.dedup();
        names
    };

    let denied = paths_where(&|path| access(path, AccessFlags::W_OK).is_err());
    // Root can write to anything, so also check that the file's owner has write access.
    let owner = file.metadata().map_or(ROOT, |metadata| metadata.uid());
    let root_only = paths_where(&|path| {
        path.metadata().is_ok_and(|metadata| {
            metadata.uid() == ROOT && metadata.mode() & GROUP_OR_WORLD_WRITABLE == 0
        })
    });

    if denied.is_empty() && owner != ROOT && !root_only.is_empty() {
        let names = common::list(&root_only);
        return report
            .warning(
                "rights",
                format!(
                    "the database is owned by user {owner}, but only root can write to {names}"
                ),
            )
            .means("Processes that run as that user can't start.")
            .fix(format!(
                "run `chown {owner}` on these paths and everything in the `-run` directory"
            ));
    }
    if denied.is_empty() {
        return report.ok("rights", "the database and its sidecar files are writable");
    }
    report
        .problem("rights", format!("this user can't write to {}", common::list(&denied)))
        .means("Processes that run as this user can't start.")
        .fix("run all processes as the user that owns the directory and its files");
}

#[cfg(unix)]
fn disk(report: &mut Report, folder: &Path) -> Result<()> {
    /// Enough free space to store the largest message and its journal entry.
    const MIN_FREE_MIB: u128 = 64;

    #[cfg(target_os = "linux")]
    if nix::sys::statfs::statfs(folder)?.filesystem_type() == nix::sys::statfs::NFS_SUPER_MAGIC {
        report
            .warning("disk", "the file is on NFS")
            .means("Processes on different machines could hold the same lease or corrupt the file.")
            .fix("use a local disk, or use Postgres or Redis for multiple machines");
    }
    let disk = nix::sys::statvfs::statvfs(folder)?;
    let free = (u128::from(disk.blocks_available()) * u128::from(disk.fragment_size())) >> 20;
    let found = format!("{free} MiB free");
    if free >= MIN_FREE_MIB {
        report.ok("disk", found);
    } else {
        report
            .warning("disk", found)
            .means("If the disk fills up, writes will fail and leases will expire.")
            .fix("free up disk space");
    }
    Ok(())
}
