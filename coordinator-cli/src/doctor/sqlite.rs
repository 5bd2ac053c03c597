//! The checks of a SQLite file, and of its disk.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use coordinator_core::trust::MIN_TTL;
use coordinator_core::{Claim, ClaimId, ErrorKind, Group, Instance};
use coordinator_node::sqlite::{Contents, Probe, SqliteConfig};

use super::common::{self, Member, NO_START};
use super::report::Report;

pub(super) async fn examine(report: &mut Report, url: &str, group: &Group) -> Result<()> {
    let probe = Probe::new(SqliteConfig::from_url(url)?);
    let (path, folder) = (
        probe.path.display(),
        probe.path.parent().unwrap_or(Path::new("/")),
    );
    ensure!(
        folder.is_dir(),
        "there is no folder `{}`: create it, or name another file",
        folder.display()
    );
    ensure!(
        probe.path.is_file() || !probe.path.exists(),
        "`{path}` is not a file: name one, as in sqlite:fleet.db"
    );
    report.reached = true;
    report.ok(
        "version",
        format!(
            "SQLite {}, for the processes of this machine",
            probe.version
        ),
    );
    #[cfg(unix)]
    {
        rights(report, &probe, folder);
        disk(report, folder)?;
    }
    let started = Instant::now();
    let contents = match probe.read().await {
        Ok(contents) => contents,
        Err(error) => {
            report.problem("file", error.to_string()).means(NO_START);
            return Ok(());
        }
    };
    if probe.path.exists() {
        report.ok(
            "file",
            format!("`{path}`, read in {:.0?}", started.elapsed()),
        );
    } else {
        report
            .note("file", format!("`{path}` does not exist"))
            .means("The next process that starts creates it.");
    }
    common::guarantees(report, &probe.guarantees);
    fleet(report, contents, group).await
}

async fn fleet(
    report: &mut Report,
    Contents { processes, copy }: Contents,
    group: &Group,
) -> Result<()> {
    if let Some(locks) = copy.locks {
        // Only a claim reveals a quarantine. This one never reaches the file.
        let claim = Claim::new(
            "doctor".into(),
            "doctor".into(),
            Instance::from_random(1),
            ClaimId::new(1),
            MIN_TTL,
        );
        let rest = match locks
            .acquire(&claim)
            .await
            .map_err(|error| (error.kind(), error))
        {
            Ok(_) => Duration::ZERO,
            Err((ErrorKind::Quarantined { ends_within }, _)) => ends_within,
            Err((_, error)) => return Err(error.into()),
        };
        common::quarantine(report, rest);
    }
    if cfg!(unix) {
        let names: Vec<_> = processes.iter().map(|id| format!("pid {id}")).collect();
        common::processes(report, &names);
    }
    if let Some(members) = copy.members {
        common::members(
            report,
            group,
            Member::live_in(&members.snapshot(group).await?),
        );
    }
    Ok(())
}

#[cfg(unix)]
fn rights(report: &mut Report, probe: &Probe, folder: &Path) {
    use nix::unistd::{AccessFlags, access};

    let (run, mut journal) = (&probe.run_folder, probe.path.clone());
    journal.as_mut_os_string().push("-journal");
    let needed = [
        &probe.path,
        &journal,
        run,
        &run.join("lock"),
        &run.join("users"),
    ];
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
