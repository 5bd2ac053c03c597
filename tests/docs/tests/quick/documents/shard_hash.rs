//! Checks the manual's specification of the shard hash against the code.

use std::num::NonZeroU16;

use coordinator_core::TEST_VECTORS;
use coordinator_harness::postgres;
use coordinator_node::ShardConfig;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

use crate::documents::{TestResult, documents};

fn section() -> TestResult<String> {
    let documents = documents()?;
    let mut sections = documents["docs/shards.md"].split("\n## ");
    let section = sections.find(|it| it.starts_with("The shard hash"));
    Ok(section.ok_or("the section is missing")?.to_owned())
}

#[test]
fn the_test_values_match_the_default_routing() -> TestResult {
    let routing = ShardConfig::from("orders").routing;
    let section = section()?;
    let rows: Vec<_> = section.lines().filter(|it| it.starts_with("| `")).collect();
    assert!(!rows.is_empty(), "the table is missing");
    for row in rows {
        let key = row.split('`').nth(1).ok_or("the row has no key")?;
        let hash = routing.hash(key.as_bytes());
        let of_8 = routing.shard_of(key, 8.try_into()?).get();
        let of_1000 = routing.shard_of(key, 1_000.try_into()?).get();
        assert_eq!(row, format!("| `{key}` | {hash} | {of_8} | {of_1000} |"));
    }
    Ok(())
}

#[tokio::test]
async fn the_sql_function_matches_the_default_routing() -> TestResult {
    let Some(url) = postgres::shared() else {
        return Ok(());
    };
    let section = section()?;
    let mut blocks = section.split("```");
    let function = blocks.find_map(|it| it.strip_prefix("sql\n"));
    let function = function.ok_or("the function is missing")?;
    // A temporary function leaves nothing behind on a shared server.
    let function = function.replace("function shard_of", "function pg_temp.shard_of");
    let mut connection = PgConnection::connect(&url).await?;
    connection.execute(AssertSqlSafe(function)).await?;

    let routing = ShardConfig::from("orders").routing;
    let shards = NonZeroU16::MAX;
    let keys = TEST_VECTORS.iter().filter_map(|it| str::from_utf8(it.key).ok());
    // Postgres text can't contain NUL.
    for key in keys.filter(|key| !key.contains('\0')) {
        let query = sqlx::query_scalar("select pg_temp.shard_of($1, $2)");
        let query = query.bind(key).bind(i32::from(shards.get()));
        let shard: i32 = query.fetch_one(&mut connection).await?;
        let expected = routing.shard_of(key, shards).get();
        assert_eq!(shard, i32::from(expected), "{key:?}");
    }
    Ok(())
}
