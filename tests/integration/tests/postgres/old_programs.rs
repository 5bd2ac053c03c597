//! Programs of schema version 1, which hold leases by session locks, running alongside this build. The tests emulate
//! them by sending their statements.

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

use crate::waits::{LONG, LONG_TTL, disable_polling, until_queued};
use coordinator_integration::postgres::{client, connect};

const OLD_INSTANCE: &str = "'00000000-0000-0000-0000-000000000007'";

/// An old program that campaigns for `k`: the lock of its session is the lease.
struct OldProgram {
    session: Client,
    schema: String,
}

impl OldProgram {
    async fn start(schema: &Schema) -> Self {
        Self {
            session: client(schema.url()).await,
            schema: schema.name().to_owned(),
        }
    }

    /// The answer to one of its functions, as text. `$1` is the id of the lease.
    async fn ask(&self, call: &str) -> Option<String> {
        let call = call.replace("$1", &lease_id());
        let asked = format!("select ({}.{call})::text", self.schema);
        let row = self.session.query_one(&asked, &[]).await;
        row.expect("an answer").get(0)
    }

    /// One column of the rows that a function returns, as text.
    async fn column(&self, column: &str, call: &str) -> Vec<String> {
        let call = call.replace("$1", &lease_id());
        let asked = format!("select ({column})::text from {}.{call}", self.schema);
        let rows = self.session.query(&asked, &[]).await.expect("an answer");
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// Whether the server grants it the session lock, and the rows let it begin with this token.
    async fn begins(&self, lock: i64, token: i64) -> bool {
        let granted = self
            .ask(&format!("lease_try($1, 'k', {lock}, 1000, 10)"))
            .await;
        if !granted.is_some_and(|view| view.starts_with("(t,")) {
            return false;
        }
        let announced = self
            .ask(&format!("lease_announce($1, 'k', {token}, 30000)"))
            .await;
        let begun = self
            .ask(&format!(
                "lease_begin($1, 'k', {lock}, {token}, 'old', gen_random_uuid(), 1, 30000, true, true)"
            ))
            .await;
        let begins = announced.is_some() && begun.as_deref() == Some("(0,t)");
        if !begins {
            let given_up = format!("select pg_advisory_unlock({lock})");
            self.session
                .query_one(&given_up, &[])
                .await
                .expect("given up");
        }
        begins
    }
}

/// The id of the lease with the key `k`, as all versions compute it.
fn lease_id() -> String {
    id_of("lock\0k")
}

fn id_of(name: &str) -> String {
    format!("'{:032x}'::uuid", xxh3_128(name.as_bytes()))
}

/// The session lock that stands for it.
fn session_lock(schema: &Schema) -> i64 {
    xxh3_64(format!("{}\0lock\0k", schema.name()).as_bytes()).cast_signed()
}

fn claim(number: u64) -> Claim {
    let owner = MemberId::from("new");
    let (instance, id) = (Instance::from_random(1), ClaimId::new(number));
    Claim::new(Key::from("k"), owner, instance, id, LONG_TTL)
}

/// P21: each kind of program is refused while the other holds the lease, tokens rise across both, and each learns of
/// the other's release.
#[tokio::test]
async fn old_programs_and_new_ones_respect_each_others_leases() {
    let Some(schema) = fresh_schema() else { return };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let locks: Arc<dyn LockBackend> = Backend::from(backend).locks.expect("locks");
    let old = OldProgram::start(&schema).await;
    let lock = session_lock(&schema);

    let first = claim(1);
    let Ok(Acquisition::Granted(token)) = locks.acquire(&first).await else {
        panic!("it is free");
    };
    let ahead = i64::from(token) + 3_600_000;
    assert!(!old.begins(lock, ahead).await, "a new one holds it");
    let released = locks.release(&first, token, None).await;
    assert_eq!(released.expect("an answer"), Release::Released);

    assert!(old.begins(lock, ahead + 1).await, "it is free");
    let second = claim(2);
    let held = locks.acquire(&second).await.expect("an answer");
    let Acquisition::HeldBy(holder) = held else {
        panic!("an old one holds it");
    };
    assert_eq!(holder.owner, MemberId::from("old"));
    let holder = locks.holder(&second.key).await.expect("an answer");
    assert_eq!(holder.map(|holder| holder.owner), Some("old".into()));

    // An old program's release notifies a row-based waiter.
    disable_polling(&schema).await;
    let mut turn = locks.wait_turn(&second);
    until_queued(&schema, "k", &mut turn).await;
    let given_back = format!(
        "lease_release($1, {}, (select instance from {}.fence where id = $1), null)",
        ahead + 1,
        schema.name()
    );
    assert_eq!(old.ask(&given_back).await.as_deref(), Some("true"));
    let unlocked = format!("select pg_advisory_unlock({lock})");
    old.session
        .query_one(&unlocked, &[])
        .await
        .expect("unlocked");
    let turn = timeout(LONG, turn).await.expect("called");
    turn.expect("an answer");
    let Ok(Acquisition::Granted(later)) = locks.acquire(&second).await else {
        panic!("its turn has come");
    };
    assert!(i64::from(later) > ahead + 1, "tokens rise over both");
}

/// P21, I1: a crash of the server empties the tables that say since when an old program's lease is known, and frees its session lock.
#[tokio::test]
async fn the_lease_of_an_old_program_outlasts_a_crash() {
    let Some(schema) = fresh_schema() else { return };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let locks: Arc<dyn LockBackend> = Backend::from(backend).locks.expect("locks");
    let old = OldProgram::start(&schema).await;
    let lock = session_lock(&schema);
    assert!(old.begins(lock, 1).await, "it is free");
    let crash = format!(
        "select pg_advisory_unlock({lock}); truncate {0}.beat, {0}.session_marker",
        schema.name()
    );
    old.session.batch_execute(&crash).await.expect("crashed");
    let asked = locks.acquire(&claim(1)).await.expect("an answer");
    let Acquisition::HeldBy(holder) = asked else {
        panic!("it may trust still");
    };
    assert_eq!(holder.owner, MemberId::from("old"));
}

/// P21, in a schema that was created with `leases=row`, where old programs hold leases by rows too.
#[tokio::test]
async fn old_programs_with_leases_by_row_and_new_ones_exclude_each_other() {
    let Some(schema) = fresh_schema() else { return };
    let config = PostgresConfig::new(schema.url()).leases(Leases::Row);
    let backend = connect(&schema, config.trust_empty_store(true)).await;
    let locks: Arc<dyn LockBackend> = Backend::from(backend).locks.expect("locks");
    let old = OldProgram::start(&schema).await;
    let acquire = format!("row_acquire($1, 'k', 'old', {OLD_INSTANCE}, 1, 30000000, null)");

    let first = claim(1);
    let Ok(Acquisition::Granted(token)) = locks.acquire(&first).await else {
        panic!("it is free");
    };
    assert_eq!(old.column("verdict", &acquire).await, ["held"]);
    let released = locks.release(&first, token, None).await;
    assert_eq!(released.expect("an answer"), Release::Released);

    let granted = old.column("verdict || ' ' || token", &acquire).await;
    let own = granted[0].strip_prefix("granted ").expect("it is free");
    let own: i64 = own.parse().expect("a token");
    assert!(own > i64::from(token));
    let grant = format!("($1, 'k', 'old', {OLD_INSTANCE}, 1, {own}, 30000000)");
    let raised = old.ask(&format!("row_raise{grant}")).await;
    assert_eq!(raised.as_deref(), Some("raised"));
    let renewed = old.column("renewed", &format!("row_renew{grant}")).await;
    assert_eq!(renewed, ["true"]);
    let held = locks.acquire(&claim(2)).await.expect("an answer");
    assert!(
        matches!(&held, Acquisition::HeldBy(holder) if holder.owner.as_str() == "old"),
        "{held:?}"
    );

    let release = format!("row_release($1, {OLD_INSTANCE}, {own}, null)");
    assert_eq!(old.ask(&release).await.as_deref(), Some("true"));
    let Ok(Acquisition::Granted(later)) = locks.acquire(&claim(2)).await else {
        panic!("it is free");
    };
    assert!(i64::from(later) > own, "tokens rise over both");
}

/// G3: new programs ask only for the changes of a group, so those that old programs make must be recorded too.
#[tokio::test]
async fn old_members_and_new_ones_see_each_other_come_and_go() {
    let Some(schema) = fresh_schema() else { return };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let members = Backend::from(backend).members.expect("members");
    let (group, ttl) = (Group::from("g"), Duration::from_secs(30));
    let join = Join::new(group.clone(), "new".into(), Instance::from_random(1), ttl);
    members.join(&join).await.expect("an answer");
    let live = async || {
        let snapshot = members.snapshot(&group).await.expect("an answer");
        let names = snapshot.live().map(|member| member.id.to_string());
        names.collect::<Vec<_>>()
    };
    assert_eq!(live().await, ["new"]);

    let old = OldProgram::start(&schema).await;
    let (group_id, member_id) = (id_of("group\0g"), id_of("member\0old"));
    let join = format!(
        "join_group({group_id}, 'g', {member_id}, 'old', {OLD_INSTANCE}, false, 30000000, null, '{{}}', null, 1, '{{}}', 1, null)"
    );
    let begun = old.column("begun", &join).await;
    let mut seen = old
        .column("name", &format!("snapshot({group_id}, 'g')"))
        .await;
    seen.sort();
    assert_eq!(seen, ["new", "old"]);
    assert_eq!(live().await, ["new", "old"]);

    let leave = format!("leave_group({group_id}, {member_id}, {})", begun[0]);
    assert_eq!(old.ask(&leave).await.as_deref(), Some("true"));
    assert_eq!(live().await, ["new"]);
}
