//! Commits that wait for a semi-synchronous replica that doesn't exist (P27).

use std::sync::Arc;
use std::time::Duration;

use coordinator_conformance::proxy::Proxy;
use coordinator_core::{Claim, ErrorKind, FencingToken, LockBackend, Renewal, with_causes};
use coordinator_servers::MySql;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::sandbox::{Sandbox, claim, connect, private_server, take, until};

/// A process with its own user, tables and route to the server.
struct Process<'a> {
    sandbox: Sandbox<'a>,
    proxy: Proxy,
    locks: Arc<dyn LockBackend>,
    lease: (Claim, FencingToken),
    max_connections: usize,
}

impl<'a> Process<'a> {
    async fn start(server: &'a MySql, max_connections: usize) -> Self {
        let sandbox = Sandbox::on(server);
        create_user(server, &sandbox.prefix).await;
        let url = server.url_as(&sandbox.prefix, "p");
        let proxy = Proxy::before(&url).await.unwrap();
        let config = sandbox.config_at(&proxy.url(&url));
        let backend = connect(config.max_connections(max_connections)).await;
        let locks = backend.locks.unwrap();
        Self { lease: take(&locks, "k").await, sandbox, proxy, locks, max_connections }
    }

    /// Sends requests and abandons them, as a node does, until the backend refuses to send more.
    async fn write_until_refused(&self) {
        until(async || {
            let requests = (0..4).map(async |_| {
                let claim = claim(&rand::random::<u64>().to_string());
                timeout(Duration::from_millis(1_500), self.locks.acquire(&claim)).await
            });
            let responses = join_all(requests).await;
            let stalled = self.sessions("info LIKE '%COMMIT' AND time >= 2").await;
            assert!(stalled <= self.max_connections, "{stalled} stalled commits");
            let mut errors = responses.into_iter().filter_map(|it| it.ok()?.err());
            errors.any(|error| {
                error.kind() == ErrorKind::Unavailable
                    && with_causes(&error).contains("semi-synchronous replica")
            })
        })
        .await;
    }

    async fn sessions(&self, filter: &str) -> usize {
        let count = format!(
            "SELECT COUNT(*) FROM information_schema.processlist WHERE user = '$' AND {filter}"
        );
        self.sandbox.number(&count).await.try_into().unwrap()
    }

    async fn until_renewed(&self) {
        let (held, token) = &self.lease;
        let renew = || self.locks.renew(held, *token);
        until(async || matches!(renew().await, Ok(Renewal::Renewed))).await;
    }
}

async fn create_user(server: &MySql, name: &str) {
    let sql = format!("CREATE USER {name} IDENTIFIED BY 'p'; GRANT ALL ON app.* TO {name}");
    Sandbox::on(server).run(&sql).await;
}

/// Starts two processes and stalls their commits. Also returns the statement that ends the stall.
async fn stall(server: &MySql) -> ([Process<'_>; 2], String) {
    let processes = [Process::start(server, 2).await, Process::start(server, 4).await];
    let admin = Sandbox::on(server);
    let prefix = if admin.number("SELECT VERSION() LIKE '%MariaDB%'").await == 1 {
        "SET GLOBAL rpl_semi_sync_master"
    } else {
        let install = "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'";
        admin.run(install).await;
        "SET GLOBAL rpl_semi_sync_source"
    };
    let enable = format!("{prefix}_timeout = 3600000; {prefix}_enabled = ON");
    admin.run(&enable).await;
    join_all(processes.iter().map(Process::write_until_refused)).await;
    (processes, format!("{prefix}_enabled = OFF"))
}

fn primary() -> Option<MySql> {
    private_server(&["--log-bin", "--server-id=1"])
}

/// P27
#[tokio::test]
async fn stalled_commits_count_toward_the_connection_limit_until_they_end() {
    let Some(server) = primary() else {
        return;
    };
    let (processes, resume) = stall(&server).await;
    for process in &processes {
        process.write_until_refused().await;
        // A session can outlive its connection for a moment.
        until(async || process.sessions("TRUE").await <= process.max_connections).await;
    }
    let holder = processes[1].locks.holder(&"k".into()).await;
    assert!(holder.unwrap().is_some());

    Sandbox::on(&server).run(&resume).await;
    for process in &processes {
        process.until_renewed().await;
    }
}

/// P27: the old primary keeps running, and still answers reads on the connections that are open.
#[tokio::test]
async fn a_process_follows_a_failover_away_from_a_stalled_primary() {
    let Some((old, new)) = primary().zip(private_server(&[])) else {
        return;
    };
    let (processes, _) = stall(&old).await;
    let port = Sandbox::on(&new).pool.connect_options().get_port();
    for process in &processes {
        create_user(&new, &process.sandbox.prefix).await;
        process.proxy.lead_to(([127, 0, 0, 1], port).into());
    }
    join_all(processes.iter().map(Process::until_renewed)).await;
}
