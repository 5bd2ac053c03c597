//! The shared test helpers, and a sandbox backed by a database file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::future::{Ready, ready};
use std::time::Duration;
use std::{io, iter};

use anyhow::bail;
use coordinator_core::Moment;
use coordinator_core::rules::{Codec as _, GroupRecord};
use rusqlite::Connection;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tempfile::TempDir;

pub(crate) use crate::kit::*;

/// Selects this store's implementation of [`Store`].
pub(crate) enum OnSqlite {}

pub(crate) type Sandbox = crate::kit::Sandbox<OnSqlite>;

/// Simulates a server outage by holding the file's lock so that every request blocks.
pub(crate) struct Outage {
    lock: File,
    path: String,
}

impl Outage {
    fn of(url: &str) -> io::Result<Self> {
        let path = url.trim_start_matches("sqlite:").split('?').next().unwrap().to_owned();
        fs::create_dir_all(format!("{path}-run"))?;
        let lock = File::options().append(true).create(true).open(format!("{path}-run/lock"))?;
        Ok(Self { lock, path })
    }

    pub(crate) fn crash(&self) -> Ready<io::Result<()>> {
        ready(self.lock.lock())
    }

    pub(crate) fn start_again(&self) -> Ready<io::Result<()>> {
        ready(self.lock.unlock())
    }
}

impl Sandbox {
    pub(crate) fn in_new_folder() -> Self {
        slots::take(1);
        let folder = TempDir::new_in(coordinator_servers::memory_dir()).unwrap();
        let url = format!("sqlite:{}/db", folder.path().display());
        Self::new(url, "max_ttl_seconds", "30".into(), Some(Box::new(folder)))
    }

    pub(crate) fn sql(&self) -> rusqlite::Result<Connection> {
        Connection::open(self.server().trim_start_matches("sqlite:"))
    }

    /// Reads the group's record, and returns its header line and decoded body.
    fn group(&self) -> Tested<(Vec<u8>, GroupRecord)> {
        let sql = "SELECT value FROM record WHERE name = 'group.g'";
        let mut header: Vec<u8> = self.sql()?.query_row(sql, (), |row| row.get(0))?;
        let rest = header.split_off(header.iter().position(|it| *it == b'\n').unwrap() + 1);
        Ok((header, GroupRecord::from_bytes(&rest)?))
    }
}

impl Store for Sandbox {
    type Server = Outage;

    const STORM: u64 = 1_000;

    fn each() -> impl Iterator<Item = Self> {
        iter::once(Self::in_new_folder())
    }

    fn each_durable() -> impl Iterator<Item = Self> {
        iter::empty()
    }

    async fn each_alone() -> Tested<Vec<(Outage, Self)>> {
        Self::each().map(|sandbox| Ok((Outage::of(sandbox.server())?, sandbox))).collect()
    }

    /// Returns the commit count from the database header.
    async fn requests(file: &Outage) -> Tested<u64> {
        Ok(u32::from_be_bytes(fs::read(&file.path)?[24..28].try_into()?).into())
    }

    async fn demote(_: &Outage) -> Tested {
        bail!("SQLite does not support demotion")
    }

    fn sees_deaths(&self) -> bool {
        true
    }

    /// Suspends the process between transactions. Suspending it mid-transaction would block every
    /// member, which M7 covers.
    fn suspend(member: &mut Member) -> io::Result<Duration> {
        let lock = Outage::of(&member.url)?.lock;
        lock.lock()?;
        let (at, id) = (member.suspend()?, Pid::from_raw(member.program.id().cast_signed()));
        waitid(WaitId::Pid(id.unwrap()), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT)?;
        lock.unlock().map(|()| at)
    }

    /// Returns immediately because waiters aren't recorded in the database.
    async fn until_waiting(&self, _: usize) -> Tested {
        Ok(())
    }

    async fn holder(&self) -> Tested<String> {
        bail!("only used by network scenarios")
    }

    async fn forget(&self, member: &str) -> Tested {
        let outage = Outage::of(self.server())?;
        outage.crash().await?;
        let (header, mut group) = self.group()?;
        group.erase(&member.into());
        let sql = "UPDATE record SET value = ?, revision = 1 WHERE name = 'group.g'";
        self.sql()?.execute(sql, [[&*header, &group.to_bytes()].concat()])?;
        Ok(outage.start_again().await?)
    }

    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>> {
        let members = self.group()?.1.snapshot(Moment::ZERO).members.into_iter();
        Ok(members
            .map(|it| (format!("{} {}", it.id, it.incarnation), it.beat.cast_signed()))
            .collect())
    }
}
