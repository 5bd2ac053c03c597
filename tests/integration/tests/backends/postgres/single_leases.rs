//! The functions for a single acquisition or release (P25), and what they cost.

mod costs;

use std::sync::LazyLock;

use coordinator_postgres::migration_sql;
use tokio_postgres::Client;

use crate::postgres::store::Store;
use coordinator_integration::postgres::client;

const ID: &str = "md5('key')::uuid";
const HOLDER: &str = "md5('holder')::uuid";
const CLAIMER: &str = "md5('claimer')::uuid";

/// The stored token. It is far ahead of the clock, so that later tokens are predictable.
const TOKEN: i64 = 8_000_000_000_000;

static HELD: LazyLock<String> = LazyLock::new(|| {
    format!(
        "delete from row_lease; delete from fence; delete from closing; delete from lease_waiter;
        delete from process; delete from deleted_token;
        update identity set since = '2000-01-01';
        insert into row_lease (id, key, owner, instance, attempt, token, expires_at, memory)
            values ({ID}, 'key', 'holder', {HOLDER}, 1, {TOKEN}, now() + interval '1 hour', '');
        insert into fence (
            id, key, token, owner, instance, attempt, ttl, path, session_identity, memory_identity
        ) values ({ID}, 'key', {TOKEN}, 'holder', {HOLDER}, 1, 1000, 'row', '', '')"
    )
});

/// Everything that a request can write, without the timestamps.
const STATE: &str = "select concat_ws(E'\\n',
    (select string_agg((to_jsonb(r) - 'expires_at' - 'released_at')::text
        || (r.expires_at > now()) || (r.released_at is null), ' ') from row_lease as r),
    (select string_agg((to_jsonb(f) - 'released_at')::text, ' ') from fence as f),
    (select string_agg(c::text, ' ') from closing as c),
    (select string_agg(w.owner || w.attempt || (w.called_at is null), ' ' order by w.owner, w.attempt)
        from lease_waiter as w),
    current_setting('synchronous_commit'))";

/// Returns the SQL for one step that changes the lease's state. Steps that start with "locked" run
/// in another transaction, which stays open.
fn step(name: &str) -> String {
    let waiter = |owner: &str, attempt: u8, called_at: &str| {
        format!(
            "insert into lease_waiter (id, instance, attempt, owner, bell, until, called_at) values \
             ({ID}, md5('{owner}')::uuid, {attempt}, '{owner}', {ID}, 'infinity', {called_at})"
        )
    };
    let reserved = |owner: &str| {
        format!("update row_lease set next = '{owner}', released_at = now() + interval '1 hour'")
    };
    match name {
        "released" => "update row_lease set released = true, released_at = '2000-01-01'".into(),
        "expired" => "update row_lease set expires_at = '2000-01-01'".into(),
        "quarantine" => "update identity set since = now()".into(),
        "no lease" => "delete from row_lease".into(),
        "no fence" => "delete from fence".into(),
        "deleted" => format!("insert into deleted_token (highest) values ({TOKEN} + 3)"),
        "announced" => format!("insert into closing values ({ID}, 'key', {TOKEN} + 5)"),
        "higher fence" => "update fence set token = token + 7".into(),
        "last token" => "update row_lease set token = 9007199254740991".into(),
        "other key" => "update row_lease set key = 'other'".into(),
        "same process" => format!("update row_lease set instance = {CLAIMER}"),
        "same attempt" => "update row_lease set attempt = 2".into(),
        "dead" => {
            "insert into process (instance, backend, version, lock, silence, server_start, dead) \
            select instance, instance, 1, 1, 1000, pg_postmaster_start_time(), true from row_lease"
                .into()
        }
        "unproven" => "update fence set session_identity = 'unproven'".into(),
        "queued" => waiter("claimer", 2, "null"),
        "other queued" => waiter("other", 1, "null"),
        "sibling called" => waiter("claimer", 3, "'infinity'"),
        "reserved" => reserved("claimer"),
        "reserved for other" => reserved("other"),
        "reservation over" => "update row_lease set released_at = '2000-01-01'".into(),
        "locked lease" => "select from row_lease for update".into(),
        "locked by waiter" => "select from row_lease for key share".into(),
        "locked fence" => "select from fence for share".into(),
        "locked name" => "select pg_advisory_xact_lock(hashtext(current_schema))".into(),
        _ => panic!("unknown step `{name}`"),
    }
}

/// Steps that start from a held lease, and the verdicts of an acquisition and a release after them.
const CASES: &[(&str, &str, &str)] = &[
    ("", "held", "released"),
    ("queued, other queued", "held", "released"),
    ("other queued, locked fence", "held", "released"),
    ("locked lease", "held", "busy"),
    ("locked by waiter", "held", "busy"),
    ("other key", "taken", "released"),
    ("expired", "granted", "not_held"),
    ("expired, same process, same attempt", "granted", "not_held"),
    ("same process", "held", "not_held"),
    ("same process, same attempt", "announced", "not_held"),
    ("released", "granted", "not_held"),
    ("released, same process, same attempt", "was_released", "not_held"),
    ("released, other key", "taken", "not_held"),
    ("released, deleted", "granted", "not_held"),
    ("released, announced", "granted", "not_held"),
    ("released, higher fence", "granted", "not_held"),
    ("released, last token", "numbers", "not_held"),
    ("released, no fence", "granted", "not_held"),
    ("released, locked lease", "busy", "busy"),
    ("released, locked by waiter", "busy", "busy"),
    ("released, locked fence", "announced", "not_held"),
    ("released, locked name", "granted", "not_held"),
    ("released, reserved, queued, other queued", "granted", "not_held"),
    ("released, reserved, sibling called", "kept", "not_held"),
    ("released, reserved for other", "kept", "not_held"),
    ("released, reserved for other, reservation over", "granted", "not_held"),
    ("released, reserved for other, locked fence", "kept", "not_held"),
    ("released, reserved for other, other key", "taken", "not_held"),
    ("released, reserved for other, same process, same attempt", "was_released", "not_held"),
    ("released, reserved, locked lease", "busy", "busy"),
    ("released, quarantine", "quarantined", "not_held"),
    ("no lease, no fence, quarantine", "quarantined", "not_held"),
    ("dead", "granted", "released"),
    ("dead, unproven", "held", "released"),
    ("dead, locked fence", "announced", "released"),
    ("same process, dead", "held", "not_held"),
    ("no lease", "granted", "not_held"),
    ("no lease, no fence, deleted", "granted", "not_held"),
    ("no lease, no fence, announced", "granted", "not_held"),
    ("no lease, no fence, locked name", "busy", "not_held"),
];

/// A migrated schema with no backend running, and a second session for holding locks.
struct Fixture {
    store: Store,
    other: Client,
}

impl Fixture {
    async fn start() -> Option<Self> {
        let store = Store::shared().await?;
        let config = store.config().trust_empty_store(true);
        let migration = migration_sql(&config).expect("the configuration is valid");
        store.run(&migration).await;
        let other = client(store.schema.url()).await;
        let settings = store.sql("set search_path = {schema}; set synchronous_commit = local");
        store.run(&settings).await;
        other.batch_execute(&settings).await.expect("valid settings");
        Some(Self { store, other })
    }

    /// Runs both requests after `steps`, and checks that they have the same result and effects.
    /// Returns the result.
    async fn compare(&self, steps: &str, single: &str, batch: &str) -> String {
        let names = steps.split(", ").filter(|name| !name.is_empty());
        let (locks, changes): (Vec<_>, Vec<_>) = names.partition(|name| name.starts_with("locked"));
        self.store.run(&HELD).await;
        for name in changes {
            self.store.run(&step(name)).await;
        }
        let locks: Vec<_> = locks.into_iter().map(step).collect();
        let lock = format!("begin; {}", locks.join(";"));
        self.other.batch_execute(&lock).await.expect("cannot lock");
        let (single, batch) = (self.outcome(single).await, self.outcome(batch).await);
        self.other.batch_execute("rollback").await.expect("cannot unlock");
        assert_eq!(single, batch, "after `{steps}`");
        single.0
    }

    /// Returns a request's result and the state after it, then rolls it back.
    async fn outcome(&self, request: &str) -> (String, String) {
        self.store.run("begin; set local lock_timeout = '30s'").await;
        let outcome = (self.store.scalar(request).await, self.store.scalar(STATE).await);
        self.store.run("rollback").await;
        outcome
    }
}

/// P25, W4, F2, P20.
#[tokio::test]
async fn a_single_acquisition_matches_a_batch_of_one() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    let name_lock = "hashtext(current_schema)::bigint";
    let lease =
        [ID, "'key'", "'claimer'", CLAIMER, "2::bigint", "3600000000", "null::bigint", name_lock];
    let (one, arrays) = (lease.join(", "), lease.map(|it| format!("array[{it}]")).join(", "));
    let select =
        "select concat_ws(' ', verdict, token, owner, instance, free_in > 0, quarantine > 0) from";
    for (steps, verdict, _) in CASES {
        for (waits_out, proves) in [(false, true), (true, false)] {
            let single = format!("{select} acquire_lease({one}, {waits_out}, {proves})");
            let batch = format!("{select} acquire_leases({arrays}, {waits_out}, {proves})");
            let result = fixture.compare(steps, &single, &batch).await;
            let must_wait = waits_out && steps.contains("dead");
            let expected = if must_wait { "held" } else { verdict };
            assert!(result.starts_with(expected), "`{result}` after `{steps}`");
        }
    }
}

/// P19.
#[tokio::test]
async fn a_handoff_reads_only_the_front_of_a_long_queue() {
    const READS: &str = "select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables \
        where relid = 'lease_waiter'::regclass";
    let Some(Fixture { store, .. }) = Fixture::start().await else {
        return;
    };
    for instance in [CLAIMER, "md5(n::text)::uuid"] {
        store.run(&HELD).await;
        store.run("select rehearse_leases()").await;
        let enqueue = format!(
            "begin; insert into lease_waiter (id, instance, attempt, owner, bell, until) \
             select {ID}, case n when 1 then {CLAIMER} else {instance} end, n, 'claimer', {ID}, \
             'infinity' from generate_series(1, 1000) as n"
        );
        store.run(&enqueue).await;
        let before: i64 = store.scalar(READS).await;
        let release = format!("select release_lease({ID}, {HOLDER}, {TOKEN}, null)");
        store.run(&release).await;
        let acquire = format!(
            "select verdict from acquire_lease({ID}, 'key', 'claimer', {CLAIMER}, 1, 1000000, null, \
             hashtext(current_schema), false, true)"
        );
        let verdict: String = store.scalar(&acquire).await;
        let after: i64 = store.scalar(READS).await;
        store.run("rollback").await;
        assert_eq!(verdict, "granted");
        assert!((1..=12).contains(&(after - before)), "{before} to {after}");
    }
}

/// P25, P19, P20.
#[tokio::test]
async fn a_single_release_matches_a_batch_of_one() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    for (steps, _, verdict) in CASES {
        for successor in ["null::text", "'other'"] {
            let single = format!("select release_lease({ID}, {HOLDER}, {TOKEN}, {successor})");
            let batch = format!(
                "select verdict from \
                 release_leases(array[{ID}], array[{HOLDER}], array[{TOKEN}], array[{successor}])"
            );
            let result = fixture.compare(steps, &single, &batch).await;
            assert_eq!(result, *verdict, "after `{steps}`");
        }
    }
}
