//! Schema version 1 clients running alongside this build. The tests emulate them by sending the
//! same statements.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, Group, Instance, Join, Key, LockBackend, MemberId,
    Release,
};
use coordinator_harness::{Schema, fresh_schema};
use coordinator_postgres::{Leases, PostgresConfig};
use tokio::time::timeout;
use tokio_postgres::Client;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::postgres::waits::{LONG, LONG_TTL, disable_polling, until_queued};
use coordinator_integration::postgres::{client, connect, with_tables_locked};

const OLD_INSTANCE: &str = "'00000000-0000-0000-0000-000000000007'";

/// A version 1 client that campaigns for `k`, using an advisory lock as the lease.
struct OldClient {
    session: Client,
    schema: String,
}

impl OldClient {
    async fn start(schema: &Schema) -> Self {
        Self { session: client(schema.url()).await, schema: schema.name().to_owned() }
    }

    /// Calls a function and returns its result as text. `$1` stands for the lease ID.
    async fn scalar(&self, call: &str) -> Option<String> {
        let call = call.replace("$1", &lease_id());
        let sql = format!("select ({}.{call})::text", self.schema);
        let row = self.session.query_one(&sql, &[]).await;
        row.expect("request failed").get(0)
    }

    /// Calls a function and returns one column as text.
    async fn column(&self, column: &str, call: &str) -> Vec<String> {
        let call = call.replace("$1", &lease_id());
        let sql = format!("select ({column})::text from {}.{call}", self.schema);
        let rows = self.session.query(&sql, &[]).await.expect("request failed");
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// Tries to take the advisory lock and start a term with `token`.
    async fn begins(&self, lock: i64, token: i64) -> bool {
        let granted = self.scalar(&format!("lease_try($1, 'k', {lock}, 1000, 10)")).await;
        if !granted.is_some_and(|view| view.starts_with("(t,")) {
            return false;
        }
        let announced = self.scalar(&format!("lease_announce($1, 'k', {token}, 30000)")).await;
        let begun = self
            .scalar(&format!(
                "lease_begin($1, 'k', {lock}, {token}, 'old', gen_random_uuid(), 1, 30000, true, true)"
            ))
            .await;
        let begins = announced.is_some() && begun.as_deref() == Some("(0,t)");
        if !begins {
            let given_up = format!("select pg_advisory_unlock({lock})");
            self.session.query_one(&given_up, &[]).await.expect("unlock failed");
        }
        begins
    }
}

/// Returns the lease ID for key `k`, which is the same in all versions.
fn lease_id() -> String {
    id_of("lock\0k")
}

fn id_of(name: &str) -> String {
    format!("'{:032x}'::uuid", xxh3_128(name.as_bytes()))
}

/// Returns the advisory lock key for `k`.
fn session_lock(schema: &Schema) -> i64 {
    xxh3_64(format!("{}\0lock\0k", schema.name()).as_bytes()).cast_signed()
}

fn claim(number: u64) -> Claim {
    let owner = MemberId::from("new");
    let (instance, id) = (Instance::from_random(1), ClaimId::new(number));
    Claim::new(Key::from("k"), owner, instance, id, LONG_TTL)
}

/// P21: old and new clients exclude each other, see each other's releases, and share an increasing
/// token sequence.
#[tokio::test]
async fn old_and_new_clients_respect_each_others_leases() {
    let Some(schema) = fresh_schema() else { return };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let locks: Arc<dyn LockBackend> = Backend::from(backend).locks.expect("locks");
    let old = OldClient::start(&schema).await;
    let lock = session_lock(&schema);

    let first = claim(1);
    let Ok(Acquisition::Granted(token)) = locks.acquire(&first).await else {
        panic!("the lease should be free");
    };
    let ahead = i64::from(token) + 3_600_000;
    assert!(!old.begins(lock, ahead).await, "the new client should hold the lease");
    let released = locks.release(&first, token, None).await;
    assert_eq!(released.expect("request failed"), Release::Released);

    assert!(old.begins(lock, ahead + 1).await, "the lease should be free");
    let second = claim(2);
    let held = locks.acquire(&second).await.expect("request failed");
    let Acquisition::HeldBy(holder) = held else {
        panic!("the old client should hold the lease");
    };
    assert_eq!(holder.owner, MemberId::from("old"));
    let holder = locks.holder(&second.key).await.expect("request failed");
    assert_eq!(holder.map(|holder| holder.owner), Some("old".into()));

    // An old client's release notifies a queued waiter.
    disable_polling(&schema).await;
    let mut turn = locks.wait_turn(&second);
    until_queued(&schema, "k", &mut turn).await;
    let given_back = format!(
        "lease_release($1, {}, (select instance from {}.fence where id = $1), null)",
        ahead + 1,
        schema.name()
    );
    assert_eq!(old.scalar(&given_back).await.as_deref(), Some("true"));
    let unlocked = format!("select pg_advisory_unlock({lock})");
    old.session.query_one(&unlocked, &[]).await.expect("unlocked");
    let turn = timeout(LONG, turn).await.expect("the waiter was not notified");
    turn.expect("request failed");
    let Ok(Acquisition::Granted(later)) = locks.acquire(&second).await else {
        panic!("the notified waiter should get the lease");
    };
    assert!(i64::from(later) > ahead + 1, "tokens must increase across versions");
}

/// P21, I1: a server crash frees an old client's advisory lock and empties the tables that track
/// its renewals.
#[tokio::test]
async fn an_old_clients_lease_survives_a_server_crash() {
    let Some(schema) = fresh_schema() else { return };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let locks: Arc<dyn LockBackend> = Backend::from(backend).locks.expect("locks");
    let old = OldClient::start(&schema).await;
    let lock = session_lock(&schema);
    assert!(old.begins(lock, 1).await, "the lease should be free");
    let crash = format!(
        "select pg_advisory_unlock({lock}); truncate {0}.beat, {0}.session_marker",
        schema.name()
    );
    let crash = with_tables_locked(schema.name(), &crash);
    old.session.batch_execute(&crash).await.expect("crashed");
    let result = locks.acquire(&claim(1)).await.expect("request failed");
    let Acquisition::HeldBy(holder) = result else {
        panic!("the old client's lease should survive the crash");
    };
    assert_eq!(holder.owner, MemberId::from("old"));
}

/// P21: with `leases=row`, old clients also store their leases as rows.
#[tokio::test]
async fn old_and_new_clients_exclude_each_other_with_row_leases() {
    let Some(schema) = fresh_schema() else { return };
    let config = PostgresConfig::new(schema.url()).leases(Leases::Row);
    let backend = connect(&schema, config.trust_empty_store(true)).await;
    let locks: Arc<dyn LockBackend> = Backend::from(backend).locks.expect("locks");
    let old = OldClient::start(&schema).await;
    let acquire = format!("row_acquire($1, 'k', 'old', {OLD_INSTANCE}, 1, 30000000, null)");

    let first = claim(1);
    let Ok(Acquisition::Granted(token)) = locks.acquire(&first).await else {
        panic!("the lease should be free");
    };
    assert_eq!(old.column("verdict", &acquire).await, ["held"]);
    let released = locks.release(&first, token, None).await;
    assert_eq!(released.expect("request failed"), Release::Released);

    let granted = old.column("verdict || ' ' || token", &acquire).await;
    let own = granted[0].strip_prefix("granted ").expect("the lease should be free");
    let own: i64 = own.parse().expect("a token");
    assert!(own > i64::from(token));
    let grant = format!("($1, 'k', 'old', {OLD_INSTANCE}, 1, {own}, 30000000)");
    let raised = old.scalar(&format!("row_raise{grant}")).await;
    assert_eq!(raised.as_deref(), Some("raised"));
    let renewed = old.column("renewed", &format!("row_renew{grant}")).await;
    assert_eq!(renewed, ["true"]);
    let held = locks.acquire(&claim(2)).await.expect("request failed");
    assert!(
        matches!(&held, Acquisition::HeldBy(holder) if holder.owner.as_str() == "old"),
        "{held:?}"
    );

    let release = format!("row_release($1, {OLD_INSTANCE}, {own}, null)");
    assert_eq!(old.scalar(&release).await.as_deref(), Some("true"));
    let Ok(Acquisition::Granted(later)) = locks.acquire(&claim(2)).await else {
        panic!("the lease should be free");
    };
    assert!(i64::from(later) > own, "tokens must increase across versions");
}

/// G3: new clients only fetch changes, so changes made by old clients must be tracked too.
#[tokio::test]
async fn old_members_and_new_ones_see_each_other_come_and_go() {
    let Some(schema) = fresh_schema() else { return };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let members = Backend::from(backend).members.expect("members");
    let (group, ttl) = (Group::from("g"), Duration::from_secs(30));
    let join = Join::new(group.clone(), "new".into(), Instance::from_random(1), ttl);
    members.join(&join).await.expect("request failed");
    let live = async || {
        let snapshot = members.snapshot(&group).await.expect("request failed");
        let names = snapshot.live().map(|member| member.id.to_string());
        names.collect::<Vec<_>>()
    };
    assert_eq!(live().await, ["new"]);

    let old = OldClient::start(&schema).await;
    let (group_id, member_id) = (id_of("group\0g"), id_of("member\0old"));
    let join = format!(
        "join_group({group_id}, 'g', {member_id}, 'old', {OLD_INSTANCE}, false, 30000000, null, '{{}}', null, 1, '{{}}', 1, null)"
    );
    let begun = old.column("begun", &join).await;
    let mut seen = old.column("name", &format!("snapshot({group_id}, 'g')")).await;
    seen.sort();
    assert_eq!(seen, ["new", "old"]);
    assert_eq!(live().await, ["new", "old"]);

    let leave = format!("leave_group({group_id}, {member_id}, {})", begun[0]);
    assert_eq!(old.scalar(&leave).await.as_deref(), Some("true"));
    assert_eq!(live().await, ["new"]);
}
