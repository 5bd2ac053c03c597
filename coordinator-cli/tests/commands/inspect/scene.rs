//! Schedules in known states. They only run on request, so tests don't depend on timing.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{FencingToken, Position};
use coordinator_node::{Node, Operator, RunOutcome, ScheduleReport, ScheduleStatus};
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::inspect::fixture::{Fleet, ODD_NAME, with_timeout};

pub(crate) const RARELY: &str = "0 0 29 2 *";

pub(crate) struct Scene {
    pub(crate) fleet: Fleet,
    pub(crate) node: Node,
    pub(crate) operator: Operator,
}

impl Scene {
    pub(crate) async fn new() -> Self {
        let fleet = Fleet::new();
        Self {
            node: fleet.builder("a").keep_history().start().await.unwrap(),
            operator: fleet.builder("operator").operator().await.unwrap(),
            fleet,
        }
    }

    /// Starts `backup` (healthy), `export` (running and spread), `mail` (paused), `stale` (overdue)
    /// and `sync/ODD_NAME` (failing).
    pub(crate) async fn with_every_status() -> Self {
        let scene = Self::new().await;
        let failing = format!("sync/{ODD_NAME}");
        let schedule = |name: &str| scene.node.schedule(name, RARELY);
        tokio::spawn(schedule("backup").run(|_| async { Ok(()) }));
        tokio::spawn(schedule("mail").run(|_| async { Ok(()) }));
        tokio::spawn(schedule("export").spread().run(|_| std::future::pending()));
        tokio::spawn(schedule(&failing).run(|_| async { Err(ODD_NAME.into()) }));
        tokio::join!(
            scene.run_until("backup", RunOutcome::Succeeded),
            scene.run_until("export", RunOutcome::Running),
            scene.run_until(&failing, RunOutcome::Failed),
            scene.add_overdue("stale"),
            scene.until("mail", |_| true),
        );
        scene.operator.schedule("mail").pause().await.unwrap();
        scene
    }

    /// Starts a schedule whose runs each wait for a permit and then succeed.
    pub(crate) async fn add_gated(&self, name: &str) -> Arc<Semaphore> {
        let permits = Arc::new(Semaphore::new(0));
        let gate = permits.clone();
        tokio::spawn(self.node.schedule(name, RARELY).run(move |_| {
            let gate = gate.clone();
            async move {
                gate.acquire().await?.forget();
                Ok(())
            }
        }));
        self.until(name, |it| it.leader.is_some()).await;
        permits
    }

    /// Adds a schedule that has had no members since 2020.
    pub(crate) async fn add_overdue(&self, name: &str) {
        let node = self.fleet.builder(name).start().await.unwrap();
        tokio::spawn(node.schedule(name, RARELY).spread().run(|_| async { Ok(()) }));
        self.fleet
            .until("schedules", |all| {
                all.iter().any(|it| it["name"] == name && it["leader"].is_null())
            })
            .await;
        drop(node.shutdown().await);

        let store = self.operator.backend().checkpoints.as_ref().unwrap();
        let (group, keyspace) = (self.operator.group(), format!("schedule/{name}").into());
        let (shard, mut stored) = store.list(group, &keyspace).await.unwrap().pop_first().unwrap();
        let mut record: Value = stored.position.unwrap().as_str().parse().unwrap();
        record["after"] = "2020-01-01T00:00:00Z".into();
        record["next"] = "2020-02-29T00:00:00Z".into();
        record["ledger"]["overdue_at"] = record["next"].clone();
        stored.position = Some(Position::new(record.to_string()));
        stored.fence = FencingToken::new(stored.fence.get() + 1);
        assert!(store.replace(group, &keyspace, shard, &stored).await.unwrap());
        self.until(name, |it| it.status == ScheduleStatus::Overdue).await;
    }

    pub(crate) async fn run_until(&self, name: &str, outcome: RunOutcome) {
        self.until(name, |_| true).await;
        self.operator.schedule(name).run_now().await.unwrap();
        self.until(name, |it| it.runs.iter().any(|run| run.outcome == outcome)).await;
    }

    pub(crate) async fn until(&self, name: &str, wanted: impl Fn(&ScheduleReport) -> bool) {
        let schedule = self.operator.schedule(name);
        with_timeout(async {
            while !schedule.report().await.is_ok_and(|it| wanted(&it)) {
                sleep(Duration::from_millis(100)).await;
            }
        })
        .await;
    }
}
