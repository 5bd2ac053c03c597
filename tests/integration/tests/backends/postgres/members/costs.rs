//! Counts the rows that membership statements read.

use coordinator_harness::{Schema, fresh_schema};
use tokio_postgres::Client;

use super::{backend, join};

/// Sends a heartbeat without known versions, as the backend does.
const HEARTBEAT: &str = "select h.verdict = 'alive' and h.members is not null \
    from {schema}.member_group as g, {schema}.heartbeat(g.id, '{member}', {incarnation}, {size}, \
    30000000, null, null, false, null, false, '{}', null, 1, '{}', 1, '{}', '{}', '{}') as h";
const REPORT: &str = "select not was_dead from {schema}.process_report(\
    array['{instance}'::uuid], '{instance}', {size}, 1, 30000, true)";
const UPDATE: &str = "select n.unended = {size} from {schema}.member_group as g, \
    {schema}.members_since(true, g.id, null, (select memory from {schema}.terms()), g.members, \
    g.reports) as n";
const JOIN: &str = "select bool_and(n.unended = {size} + 1) from {schema}.member_group as g, \
    gen_random_uuid() as own, {schema}.add_member(g.id, g.name, own, own::text, own, false, \
    30000000, null, '{}', null, 1, '{}', 1) as a, {schema}.members_since(a.verdict = 'member', \
    g.id, own, (select memory from {schema}.terms()), g.members, g.reports) as n";

/// G9.
#[tokio::test]
async fn a_join_right_after_another_reads_no_other_members() {
    assert_reads_only_own_rows(JOIN).await;
}

/// G9.
#[tokio::test]
async fn a_heartbeat_reads_no_other_members() {
    assert_reads_only_own_rows(HEARTBEAT).await;
}

/// G9.
#[tokio::test]
async fn a_liveness_report_reads_no_other_members() {
    assert_reads_only_own_rows(REPORT).await;
}

/// G9.
#[tokio::test]
async fn an_update_right_after_a_join_reads_no_other_members() {
    assert_reads_only_own_rows(UPDATE).await;
}

/// G9.
#[tokio::test]
async fn only_a_writing_update_refreshes_old_totals() {
    let Some(schema) = fresh_schema() else { return };
    let (_backend, members, client) = backend(&schema).await;
    join(&members, "own").await;
    let sql = |text: &str| text.replace("{schema}", schema.name()).replace("{size}", "1");
    let old = "insert into {schema}.member_census (group_id, members, taken_at, unended, first_expiry) \
        select id, members, '2000-01-01', 300, '2000-01-01' from {schema}.member_group";
    client.batch_execute(&sql(old)).await.unwrap();
    let totals = sql("select unended from {schema}.member_census");
    for (write, expected) in [("", 300), ("update {schema}.member set beat = 1;", 1)] {
        client.batch_execute(&sql(&format!("{write}{UPDATE}"))).await.unwrap();
        let row = client.query_one(&totals, &[]).await.unwrap();
        assert_eq!(row.get::<_, i64>(0), expected);
    }
}

/// Runs `statement` for one member of a growing group. The statement must return true.
async fn assert_reads_only_own_rows(statement: &str) {
    let Some(schema) = fresh_schema() else { return };
    let (_backend, members, client) = backend(&schema).await;
    let incarnation = join(&members, "own").await;
    let name = schema.name();
    let ids = format!("select member_id::text, instance::text from {name}.member");
    let ids = client.query_one(&ids, &[]).await.expect("query failed");
    let statement = statement
        .replace("{schema}", name)
        .replace("{member}", ids.get(0))
        .replace("{instance}", ids.get(1))
        .replace("{incarnation}", &i64::from(incarnation).to_string());
    for size in [1_000, 4_000] {
        // Like the control session, use generic plans.
        let fill = format!(
            "insert into {name}.member select (jsonb_populate_record(m, jsonb_build_object(\
             'member_id', gen_random_uuid(), 'instance', gen_random_uuid(), 'name', 'm' || i))).* \
             from {name}.member as m, \
             generate_series((select count(*) + 1 from {name}.member), {size} - 1) as i \
             where m.name = 'own'; \
             delete from {name}.member_census; \
             analyze {name}.member; set plan_cache_mode = force_generic_plan"
        );
        client.batch_execute(&fill).await.expect("query failed");
        join(&members, &format!("last-{size}")).await;
        let statement = statement.replace("{size}", &size.to_string());
        let read = members_read(&client, &schema, &statement).await;
        assert!(read <= 10, "read {read} of {size} members");
        let scan = format!("select sum(ttl) > 0 from {name}.member");
        assert_eq!(members_read(&client, &schema, &scan).await, size);
    }
}

/// Runs `statement` and returns how many rows it read from the `member` table.
async fn members_read(client: &Client, schema: &Schema, statement: &str) -> i64 {
    let count = async || -> i64 {
        let count = "select seq_tup_read + idx_tup_fetch from pg_catalog.pg_stat_xact_user_tables \
            where schemaname = $1 and relname = 'member'";
        let row = client.query_one(count, &[&schema.name()]).await;
        row.expect("query failed").get(0)
    };
    // The server only resets these counters between transactions.
    client.batch_execute("begin").await.expect("begin failed");
    let before = count().await;
    // On a slow machine, the join's totals could be too old by now.
    let name = schema.name();
    let refresh = format!("update {name}.member_census set taken_at = clock_timestamp() + '1 s'");
    client.batch_execute(&refresh).await.expect("query failed");
    let row = client.query_one(statement, &[]).await;
    assert!(row.expect("statement failed").get::<_, bool>(0));
    let read = count().await - before;
    client.batch_execute("rollback").await.expect("rollback failed");
    read
}
