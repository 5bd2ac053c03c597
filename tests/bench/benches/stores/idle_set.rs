//! Measures how many bytes the members of an idle schedule set receive from the store. The baseline
//! is a backend that doesn't implement `reload`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use coordinator_core::{
    AssignmentError, AssignmentStore, Group, Keyspace, StoredDocument, async_trait,
};
use coordinator_harness::{Direction, Proxy};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_node::{BoxError, Node, RunError, ScheduleRow};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;

const ROWS: usize = 10_000;
/// Covers one of the planner's periodic reads of the catalog.
const WATCHED: Duration = Duration::from_secs(64);
/// Startup is over once no member sends more than `QUIET_BYTES` in this time.
const QUIET: Duration = Duration::from_secs(5);
const QUIET_BYTES: u64 = 20_000;

/// Runs both fleets concurrently, in separate groups.
pub(crate) async fn measure(url: String) -> Result<Vec<Figure>> {
    let (baseline, ours) = tokio::try_join!(run(&url, true), run(&url, false))?;
    let figure = |who, pair, target| {
        let label = format!("{ROWS} idle rows: bytes that {who} receives; baseline: no `reload`");
        Figure::paired(&label, Unit::PerSecond, &[pair], target)
    };
    Ok(vec![
        figure("a member", (baseline.member, ours.member), Target::RatioAtMost(0.1)),
        figure("the planner", (baseline.planner, ours.planner), Target::Nothing),
    ])
}

/// Bytes per second.
struct Received {
    member: f64,
    planner: f64,
}

async fn run(url: &str, is_baseline: bool) -> Result<Received> {
    let mut services = JoinSet::new();
    let members = [
        Member::start(url, is_baseline, &mut services).await?,
        Member::start(url, is_baseline, &mut services).await?,
    ];
    let passed = |direction| members.each_ref().map(|member| member.proxy.passed(direction));
    loop {
        let before = passed(Direction::ToServer);
        sleep(QUIET).await;
        let after = passed(Direction::ToServer);
        let is_quiet = before.iter().zip(after).all(|(old, new)| new - old <= QUIET_BYTES);
        // Each row costs its owner a request of over 50 bytes, so both members have their share.
        if is_quiet && after.iter().all(|sent| *sent > 25 * ROWS as u64) {
            break;
        }
    }

    let take_refreshes = || members.each_ref().map(|it| it.refreshes.swap(0, Ordering::Relaxed));
    take_refreshes();
    let before = passed(Direction::ToClient);
    sleep(WATCHED).await;
    let after = passed(Direction::ToClient);
    let is_planner = take_refreshes().map(|count| count > 0);
    ensure!(is_planner[0] != is_planner[1], "the planner changed during the measurement");
    let planner = usize::from(is_planner[1]);
    let rate = |index: usize| (after[index] - before[index]) as f64 / WATCHED.as_secs_f64();

    shut_down(members.iter().map(|member| member.node.clone()).collect()).await?;
    while let Some(service) = services.join_next().await {
        service??;
    }
    Ok(Received { member: rate(1 - planner), planner: rate(planner) })
}

struct Member {
    node: Node,
    proxy: Proxy,
    /// Counts the calls to the row source, which only the planner makes.
    refreshes: Arc<AtomicUsize>,
}

impl Member {
    async fn start(
        url: &str,
        is_baseline: bool,
        services: &mut JoinSet<Result<(), RunError>>,
    ) -> Result<Self> {
        let proxy = Proxy::before(url).await?;
        let group = if is_baseline { "baseline" } else { "ours" };
        let mut backend = coordinator_node::connect(&proxy.url(url)).await?;
        if is_baseline {
            backend = intercept_with(backend, Arc::new(AlwaysDownloads));
        }
        let node = Node::builder(group).backend(backend).start().await?;
        let refreshes = Arc::new(AtomicUsize::new(0));
        let count = refreshes.clone();
        let set = node.schedules("reports", async move || {
            count.fetch_add(1, Ordering::Relaxed);
            Ok::<_, BoxError>(rows())
        });
        services.spawn(set.run(async |_| Ok(())));
        Ok(Self { node, proxy, refreshes })
    }
}

/// Returns yearly schedules whose names are as long as UUIDs.
fn rows() -> Vec<ScheduleRow> {
    (0..ROWS).map(|row| (format!("{row:036}").as_str(), "0 0 1 1 *").into()).collect()
}

struct AlwaysDownloads;

#[async_trait]
impl Interceptor for AlwaysDownloads {
    async fn reload_assignment(
        &self,
        store: &dyn AssignmentStore,
        group: &Group,
        keyspace: &Keyspace,
        _: &StoredDocument,
    ) -> Result<Option<StoredDocument>, AssignmentError> {
        store.load(group, keyspace).await
    }
}
