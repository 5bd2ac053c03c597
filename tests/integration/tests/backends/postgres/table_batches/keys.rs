//! Which shard each row belongs to.

use std::time::Duration;

use coordinator_harness::{Postgres, Schema, Warnings};
use coordinator_postgres::BatchConfig;

use super::{Consumer, assert_fails, commit, consume, next};
use crate::postgres::store::Store;
use crate::postgres::waits::LONG;

const TABLE: &str = "create domain {schema}.code as smallint; \
    create table {schema}.events (id bigserial primary key, account int, code {schema}.code, \
        \"Name\" varchar(20), uuid uuid, at date); \
    insert into {schema}.events (account, code, \"Name\", uuid) \
        select n, n, 'é' || n, md5(n::text)::uuid from generate_series(-20, 60) as n; \
    insert into {schema}.events default values";

/// Checks that each shard receives exactly the rows for which `expected` gives its number.
async fn assert_divided(consumer: &Consumer, config: BatchConfig, expected: &str) {
    let mut session = consumer.session("").await;
    for number in 0..consumer.shards.len() {
        consumer.save(number, "0").await;
    }
    for (number, shard) in consumer.shards.iter().enumerate() {
        let mut batches = shard.batches(&consumer.events, config.clone()).unwrap();
        let rows =
            format!("select id from {{schema}}.events where coalesce({expected}, 0) = {number}");
        let rows: Vec<i64> =
            consumer.store.scalar(&format!("select array({rows} order by id)")).await;
        assert_eq!(consume(&mut batches, &mut session).await.unwrap(), rows, "{expected}");
    }
}

/// C6: these are the expressions that the manual of 0.1.5 taught.
#[tokio::test]
pub(super) async fn keys_belong_to_the_same_shards_as_for_a_hand_written_reader() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let consumer = Consumer::start(store, 4, TABLE).await;
    for (key, expected) in [
        ("account", "(account % 4 + 4) % 4"),
        ("code", "(code % 4 + 4) % 4"),
        ("Name", "get_byte(sha256(convert_to(\"Name\"::text, 'UTF8')), 0) % 4"),
        ("uuid", "get_byte(sha256(convert_to(uuid::text, 'UTF8')), 0) % 4"),
    ] {
        assert_divided(&consumer, key.into(), expected).await;
    }
    let config = BatchConfig::new().expression("hashtext(\"Name\") % 4 -- may be negative");
    assert_divided(&consumer, config, "hashtext(\"Name\") & 3").await;
}

/// C6.
#[tokio::test]
async fn other_counts_use_four_bytes_of_the_hash() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let consumer = Consumer::start(store, 3, TABLE).await;
    let bytes = "get_byte(sha256(convert_to(\"Name\", 'UTF8')), n) * 256::numeric ^ n";
    let expected = format!("(select sum({bytes}) % 3 from generate_series(0, 3) as n)");
    assert_divided(&consumer, "Name".into(), &expected).await;
}

/// C6: a switch from a hand-written reader, with one shard behind the other.
#[tokio::test]
async fn each_shard_resumes_from_its_own_position() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let consumer = Consumer::start(store, 2, TABLE).await;
    let mut session = consumer.session("").await;
    let config = BatchConfig::new().key("account").limit(2);
    for (shard, position, expected) in
        [(0, "76", [[77, 79], [81, 82]]), (1, "3", [[4, 6], [8, 10]])]
    {
        consumer.save(shard, position).await;
        let mut batches = consumer.shards[shard].batches(&consumer.events, config.clone()).unwrap();
        for ids in expected {
            assert_eq!(consume(&mut batches, &mut session).await.unwrap(), ids);
        }
    }
}

#[tokio::test]
async fn unusable_settings_are_explained() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let consumer = Consumer::start(store, 2, TABLE).await;
    let batches = |config: BatchConfig| consumer.shards[0].batches(&consumer.events, config);
    let by_account = || BatchConfig::from("account");
    assert_fails(batches(BatchConfig::new()), "set `key`");
    assert_fails(batches(by_account().expression("account")), "not both");
    assert_fails(batches("".into()), "can't be empty");
    assert_fails(batches(by_account().limit(0)), "`limit` must be");
    assert_fails(batches(by_account().idle_timeout(Duration::ZERO)), "idle timeout must be");
    for (config, advice) in [
        ("acount".into(), "column \"acount\" does not exist"),
        ("at".into(), "has type date"),
        (BatchConfig::new().expression("missing(account)"), "missing(integer) does not exist"),
    ] {
        let batch = next(&mut batches(config).unwrap()).await.unwrap();
        assert_fails(commit(&batch, &mut consumer.session("").await).await, advice);
    }
}

/// C12.
#[tokio::test]
async fn equal_keys_belong_to_one_shard_however_they_are_spelled() {
    let mut warnings = Warnings::listen();
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let table = "create extension citext; create domain email as citext; \
        create collation loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false); \
        create table {schema}.events (id bigserial, login citext, email email, \
            \"Name\" text collate loose); \
        insert into {schema}.events (login, email, \"Name\") \
            select it, it, it from unnest(array['ann', 'Ann', 'ANN', 'aNN']) as it";
    let consumer = Consumer::start(Store::of(Schema::at(server.url())).await, 2, table).await;
    let mut session = consumer.session("").await;
    let mut by_name = async |shard: usize| {
        let mut batches = consumer.shards[shard].batches(&consumer.events, "Name").unwrap();
        consume(&mut batches, &mut session).await
    };
    let refusal = by_name(0).await.unwrap_err().to_string();
    assert!(refusal.contains("nondeterministic collation"), "{refusal}");

    // A consumer that is already under way keeps working.
    consumer.save(1, "4").await;
    by_name(0).await.unwrap();
    warnings.until(&[consumer.store.schema.name(), "nondeterministic collation"], LONG).await;

    let advised = BatchConfig::new().expression(refusal.rsplit('`').nth(1).unwrap());
    for config in [advised, "login".into(), "email".into()] {
        assert_divided(&consumer, config, "get_byte(sha256('ann'), 0) % 2").await;
    }
    consumer.save(0, "0").await;
    assert_fails(by_name(0).await, "nondeterministic collation");
}

#[tokio::test]
async fn names_are_only_text() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let table = "{schema}.\"a%s \"\"b\"\" :c $1?\\\"";
    let create = format!(
        "create table {table} (\"The ID\" serial, \"%k\" text); insert into {table} values (default, 'a')"
    );
    let consumer = Consumer::start(store, 1, &create).await;
    let events = consumer.backend.event_table(consumer.store.sql(table), "The ID");
    let mut batches = consumer.shards[0].batches(&events, "%k").unwrap();
    assert_eq!(consume(&mut batches, &mut consumer.session("").await).await.unwrap(), [1]);
}
