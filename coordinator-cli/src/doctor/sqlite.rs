//! The checks of a SQLite file, and of its disk.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use coordinator_core::trust::MIN_TTL;
use coordinator_core::{Backend, Claim, ClaimId, ErrorKind, FencingToken, Group, Instance};
use coordinator_node::sqlite::{SqliteConfig, sqlite_version};

use super::common::{self, Member, NO_START};
use super::report::Report;

pub(super) async fn examine(report: &mut Report, url: &str, group: &Group) -> Result<()> {
    let config = SqliteConfig::from_url(url)?;
    let file = config
        .path()
        .canonicalize()
        .or_else(|_| std::path::absolute(config.path()))?;
    let mut run = file.clone();
    run.as_mut_os_string().push("-run");
    let (path, folder) = (file.display(), file.parent().unwrap_or(Path::new("/")));
    ensure!(
        folder.is_dir(),
        "there is no folder `{}`: create it, or name another file",
        folder.display()
    );
    ensure!(
        file.metadata().ok().is_none_or(|found| found.is_file()),
        "`{path}` is not a file: name one, as in sqlite:fleet.db"
    );
    report.reached = true;
    report.ok(
        "version",
        format!(
            "SQLite {}, for the processes of this machine",
            sqlite_version()
        ),
    );
    #[cfg(unix)]
    {
        rights(report, &file, &run, folder);
        disk(report, folder)?;
    }
    let pipes = run.read_dir().into_iter().flatten().flatten();
    let processes = pipes.filter_map(|pipe| reader_of(&pipe.path()));
    let names: Vec<_> = processes.map(|id| format!("pid {id}")).collect();
    if cfg!(unix) {
        common::processes(report, &names);
    }
    // If the file is in use, the next heartbeat would create it anyway.
    let size = file.metadata().map(|file| file.len()).ok();
    if size.unwrap_or(0) == 0 && names.is_empty() {
        let state = size.map_or("does not exist", |_| "is empty");
        report
            .note("file", format!("`{path}` {state}"))
            .means("The next process that starts creates the store.");
        return Ok(());
    }
    let started = Instant::now();
    match config.connect().await {
        Ok(backend) => {
            report.ok(
                "file",
                format!("`{path}`, read in {:.0?}", started.elapsed()),
            );
            fleet(report, backend, group).await
        }
        Err(error) => {
            report.problem("file", error.to_string()).means(NO_START);
            Ok(())
        }
    }
}

/// Returns the process that reads a pipe. A dead process's pipe cannot be opened for writing.
fn reader_of(pipe: &Path) -> Option<u32> {
    let process = pipe
        .file_name()?
        .to_str()?
        .split_once('-')?
        .0
        .parse()
        .ok()?;
    let mut options = std::fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, nix::libc::O_NONBLOCK);
    options.write(true).open(pipe).is_ok().then_some(process)
}

async fn fleet(report: &mut Report, backend: Backend, group: &Group) -> Result<()> {
    if let Some(locks) = backend.locks {
        common::guarantees(report, &locks.guarantees());
        // A renewal without trust reveals a quarantine, and writes nothing.
        let claim = Claim::new(
            "doctor".into(),
            "doctor".into(),
            Instance::from_random(1),
            ClaimId::new(1),
            MIN_TTL,
        );
        let rest = match locks
            .renew(&claim.untrusted(), FencingToken::new(1))
            .await
            .map_err(|error| (error.kind(), error))
        {
            Ok(_) => Duration::ZERO,
            Err((ErrorKind::Quarantined { ends_within }, _)) => ends_within,
            Err((_, error)) => return Err(error.into()),
        };
        common::quarantine(report, rest);
    }
    if let Some(members) = backend.members {
        common::members(
            report,
            group,
            Member::live_in(&members.snapshot(group).await?),
        );
    }
    Ok(())
}

#[cfg(unix)]
fn rights(report: &mut Report, file: &Path, run: &Path, folder: &Path) {
    use nix::unistd::{AccessFlags, access};

    let mut journal = file.to_owned();
    journal.as_mut_os_string().push("-journal");
    let needed = [file, &journal, run, &run.join("lock"), &run.join("users")];
    let mut denied: Vec<_> = needed.into_iter()
        // A missing file is created, which needs the folder.
        .map(|path| if path.exists() { path } else { folder })
        .filter(|path| access(*path, AccessFlags::W_OK).is_err())
        .map(|path| format!("`{}`", path.display()))
        .collect();
    denied.sort();
    denied.dedup();
    if denied.is_empty() {
        return report.ok("rights", "this user may write the file, and beside it");
    }
    report
        .problem(
            "rights",
            format!("this user may not write {}", common::list(&denied)),
        )
        .means("No process of this user can start.")
        .fix("run all processes as one user, who owns the folder and the files");
}

#[cfg(unix)]
fn disk(report: &mut Report, folder: &Path) -> Result<()> {
    /// Room for the largest message, and for its journal.
    const MIN_FREE_MIB: u128 = 64;

    #[cfg(target_os = "linux")]
    if nix::sys::statfs::statfs(folder)?.filesystem_type() == nix::sys::statfs::NFS_SUPER_MAGIC {
        report
            .warning("disk", "the file is on NFS")
            .means("Processes on two machines may hold one lease, or damage the file.")
            .fix("use a local disk, or for several machines Postgres or Redis");
    }
    let disk = nix::sys::statvfs::statvfs(folder)?;
    let free = (u128::from(disk.blocks_available()) * u128::from(disk.fragment_size())) >> 20;
    let found = format!("{free} MiB free");
    if free >= MIN_FREE_MIB {
        report.ok("disk", found);
    } else {
        report
            .warning("disk", found)
            .means("On a full disk writes fail, and leases expire.")
            .fix("make room");
    }
    Ok(())
}
