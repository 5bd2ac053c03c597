//! Starts, stops and fails over each kind of server.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use coordinator_servers::{
    Binaries, Error, Kubernetes, KubernetesPrograms, MySql, Postgres, Redis, RedisProgram, Stop,
    Template,
};

use crate::etcd;

const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// A kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// Postgres. Its replica is a synchronous standby.
    Postgres,
    /// Redis with `appendfsync always`. Its replica is asynchronous.
    Redis,
    /// Redis without persistence, which restarts empty.
    RedisInMemory,
    /// MariaDB or MySQL.
    Mysql,
    /// A Kubernetes API server.
    Kubernetes,
    /// A three-member etcd cluster, used through `etcdctl lock` instead of Coordinator.
    Etcd,
}

impl Kind {
    /// Fails if the programs for this store aren't installed.
    pub fn find(self) -> Result<(), Error> {
        match self {
            Self::Postgres => Binaries::find().map(drop),
            Self::Redis | Self::RedisInMemory => RedisProgram::find().map(drop),
            Self::Mysql => MySql::find().map(drop),
            Self::Kubernetes => KubernetesPrograms::find().map(drop),
            Self::Etcd => etcd::find("etcd").and(etcd::find("etcdctl")).map(drop),
        }
    }
}

#[derive(Debug)]
pub(super) enum Server {
    Postgres(Box<Postgres>, Option<Box<Postgres>>),
    Redis(Box<Redis>, Option<Box<Redis>>),
    MySql(Box<MySql>),
    Kubernetes(Box<Kubernetes>),
    Etcd(etcd::Cluster),
}

impl Server {
    pub(super) fn start(kind: Kind, has_replica: bool) -> Result<Self> {
        const DURABLE: &[(&str, &str)] = &[("appendonly", "yes"), ("appendfsync", "always")];
        Ok(match kind {
            Kind::Postgres => start_postgres(has_replica)?,
            Kind::Redis | Kind::RedisInMemory => {
                let settings = if kind == Kind::Redis { DURABLE } else { &[] };
                let primary = Redis::start(&RedisProgram::find()?, settings)?;
                let replica = || Redis::replica_of(&primary, primary.port(), settings);
                let replica = has_replica.then(replica).transpose()?;
                Self::Redis(primary.into(), replica.map(Box::new))
            }
            Kind::Mysql => Self::MySql(MySql::start(&[])?.into()),
            Kind::Kubernetes => {
                Self::Kubernetes(Kubernetes::start(&KubernetesPrograms::find()?)?.into())
            }
            Kind::Etcd => Self::Etcd(etcd::Cluster::start()?),
        })
    }

    pub(super) fn addresses(&self) -> Result<Vec<SocketAddr>> {
        Ok(match self {
            Self::Postgres(server, _) => vec![server.address()],
            Self::Redis(server, _) => vec![server.address()],
            Self::MySql(server) => vec![(Ipv4Addr::LOCALHOST, mysql_login(server)?.1).into()],
            Self::Kubernetes(server) => vec![server.address()],
            Self::Etcd(cluster) => cluster.addresses(),
        })
    }

    /// Shuts down Postgres or Redis cleanly. The other servers are killed, because their shutdown
    /// can take longer than the whole outage.
    pub(super) fn stop(&mut self) -> Result<()> {
        match self {
            Self::Postgres(server, _) => server.stop(Stop::Fast)?,
            Self::Redis(server, _) => server.stop()?,
            Self::MySql(server) => server.crash()?,
            Self::Kubernetes(server) => server.crash(),
            Self::Etcd(cluster) => cluster.crash(),
        }
        Ok(())
    }

    pub(super) fn start_again(&mut self) -> Result<()> {
        match self {
            Self::Postgres(server, _) => server.start_again()?,
            Self::Redis(server, _) => server.start_again()?,
            Self::MySql(server) => server.start_again()?,
            Self::Kubernetes(server) => server.start_again()?,
            Self::Etcd(cluster) => cluster.start_again()?,
        }
        Ok(())
    }

    /// Kills the primary, and promotes its replica.
    pub(super) fn promote_replica(&mut self) -> Result<()> {
        match self {
            Self::Postgres(primary, standby) => {
                primary.stop(Stop::Immediate)?;
                *primary = standby.take().context("there is no standby")?;
                Ok(primary.promote()?)
            }
            Self::Redis(primary, replica) => {
                primary.crash()?;
                *primary = replica.take().context("there is no replica")?;
                Ok(primary.promote()?)
            }
            Self::MySql(_) | Self::Kubernetes(_) | Self::Etcd(_) => bail!("there is no replica"),
        }
    }
}

fn start_postgres(has_standby: bool) -> Result<Server> {
    static TEMPLATE: OnceLock<Result<Template, Error>> = OnceLock::new();
    let template = TEMPLATE.get_or_init(|| {
        let binaries = Binaries::find()?;
        Template::of_this_run(&binaries)?.map_or_else(|| Template::make(binaries), Ok)
    });
    let template = template.as_ref().map_err(|error| anyhow!("{error}"))?;
    // Silent connections are never closed, so they keep their slots.
    let settings = [("fsync", "on"), ("max_connections", "400")];
    let primary = Postgres::start(template, &settings)?;
    if !has_standby {
        return Ok(Server::Postgres(primary.into(), None));
    }
    let standby = Postgres::standby_of(&primary, primary.port(), &settings)?;
    primary.set(&[("synchronous_standby_names", "standby")])?;
    primary.reload()?;
    let began = Instant::now();
    while psql(&primary, "select sync_state from pg_stat_replication")? != "sync" {
        ensure!(began.elapsed() < SYNC_TIMEOUT, "the standby did not sync");
        thread::sleep(Duration::from_millis(50));
    }
    Ok(Server::Postgres(primary.into(), Some(standby.into())))
}

/// Runs SQL as the superuser, and returns its output.
pub(super) fn psql(server: &Postgres, sql: &str) -> Result<String> {
    let mut psql = server.binaries().command("psql");
    psql.env("PGPASSWORD", server.password());
    psql.args(["-XAtq", "-h", "127.0.0.1", "-U", "postgres", "-c", sql]);
    output_of(psql.arg(format!("--port={}", server.port())))
}

/// Returns the administrator's password, and the port.
pub(super) fn mysql_login(server: &MySql) -> Result<(String, u16)> {
    let url = server.url();
    match url.split([':', '@', '/']).collect::<Vec<_>>()[..] {
        [.., password, _host, port, _database] => Ok((password.to_owned(), port.parse()?)),
        _ => bail!("cannot parse the MySQL URL"),
    }
}

/// Runs a command that must succeed, and returns its stdout.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(
        output.status.success(),
        "`{}` failed ({}): {}",
        command.get_program().display(),
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
