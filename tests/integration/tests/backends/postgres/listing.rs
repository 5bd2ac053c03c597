//! Checks on a server that `coordinator-postgres/sql/current` matches the functions in a migrated
//! schema, and that a migration generated from it keeps them matching.

use std::collections::BTreeMap;
use std::fs;

use coordinator_postgres::{Probe, migration_sql};

use crate::generator::catalog::File;
use crate::generator::{lexer, migration};
use crate::postgres::store::Store;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../coordinator-postgres/sql");

/// `pg_get_functiondef` includes every default, attribute and setting. The version markers are
/// generated, so `sql/current` doesn't list them.
const DEFINITIONS: &str = "
    select proname || '(' || oidvectortypes(proargtypes) || ')', xmin::text,
        pg_get_functiondef(oid), row(oid, proowner, proacl)::text
    from pg_proc where pronamespace = '{schema}'::regnamespace and proname !~ '^schema_version_'";

#[tokio::test]
async fn applying_the_listing_to_a_migrated_schema_changes_nothing() {
    let Some(store) = migrated().await else {
        return;
    };
    let differences = differences(&store, &files("current")).await;
    assert!(
        differences.is_empty(),
        "sql/current doesn't match the migrations; run `cargo xtask sql`: {differences:#?}"
    );
}

#[tokio::test]
async fn missing_extra_and_changed_functions_are_reported() {
    let Some(store) = migrated().await else {
        return;
    };
    let unlisted_migration = "
        drop function {schema}.hello;
        alter function {schema}.quarantine set jit = off;
        create or replace function {schema}.wall() returns bigint language sql as 'select 1';
        create function {schema}.wall(integer) returns bigint language sql as 'select 1'";
    store.run(unlisted_migration).await;
    assert_eq!(
        differences(&store, &files("current")).await,
        [
            "hello() is listed but does not exist",
            "quarantine() has changed",
            "wall() has changed",
            "wall(integer) is not listed",
        ]
    );
}

#[tokio::test]
async fn every_attribute_is_compared() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let original = "create or replace function {schema}.f(a integer default 1) returns setof text \
        language sql as $$ select 'a b' $$";
    store.run("create schema {schema}").await;
    let attributes = [
        "stable",
        "strict",
        "security definer",
        "parallel safe",
        "cost 7",
        "rows 7",
        "set jit = off",
    ];
    let changes = attributes.map(|attribute| format!("{original} {attribute}"));
    let edits = [("default 1", "default 2"), ("a b", "a  b")];
    let edits = edits.map(|(from, to)| original.replace(from, to));
    for changed in changes.iter().chain(&edits) {
        store.run(original).await;
        let differences = differences(&store, &[file("current/f.sql", changed)]).await;
        assert_eq!(differences, ["f(integer) has changed"], "{changed}");
    }
}

/// New functions, with each caller before the functions that it needs.
const ADDED: &str = "
    create or replace function {schema}.note_count(extra bigint default {schema}.note_total())
    returns bigint language sql as $$ select {schema}.note_total() + extra $$;
    create or replace function {schema}.note_total(out total bigint) language sql
    security definer set search_path = pg_catalog, pg_temp as $$ select count(*) from {schema}.note $$;
    create or replace procedure {schema}.add_notes(texts text[], inout added numeric(9, 0))
    language sql as $$ insert into {schema}.note select unnest(texts) returning 1 $$;";

/// An administrator upgrades a schema that belongs to another role. The application's role has no
/// default privileges, and new functions aren't public.
#[tokio::test]
async fn a_generated_migration_applies_the_listing_and_keeps_owners_and_privileges() {
    let Some(mut store) = Store::shared().await else {
        return;
    };
    let mut current = files("current");
    let common = current.iter_mut().find(|it| it.path == "current/common.sql");
    let common = &mut common.expect("the file exists").text;
    assert!(common.contains("'_bus'"));
    *common = common.replace("'_bus'", "'_next'") + ADDED;
    let (version, next) = next_migration(&current);

    store
        .run(
            "create role {schema}_owner; create role {schema}_app;
             create role {schema}_admin in role {schema}_owner;
             create schema {schema} authorization {schema}_owner;
             set role {schema}_owner",
        )
        .await;
    let cleanup =
        "drop owned by {schema}_admin; drop role {schema}_admin, {schema}_owner, {schema}_app";
    store.schema.afterwards(store.sql(cleanup));
    migrate(&store).await;
    store
        .run(
            "grant usage on schema {schema} to {schema}_app;
             grant select, insert on {schema}.row_lease to {schema}_app;
             revoke execute on all routines in schema {schema} from public;
             grant execute on all routines in schema {schema} to {schema}_app;
             set role {schema}_admin;
             alter default privileges revoke execute on routines from public",
        )
        .await;
    apply(&store, &next).await;

    assert_eq!(differences(&store, &current).await, [""; 0]);
    let owned_by_admin =
        "select exists (select from pg_proc where proowner = current_user::regrole)
        or exists (select from pg_class where relowner = current_user::regrole)";
    assert!(!store.scalar::<bool>(owned_by_admin).await);
    store.run("set role {schema}_app; call {schema}.add_notes('{a}', 0)").await;
    assert_eq!(store.scalar::<i64>("select n from {schema}.notes").await, 2);
    let denied = "select has_table_privilege('{schema}.note', 'delete')
        or has_function_privilege('public', '{schema}.note_total()', 'execute')";
    assert!(!store.scalar::<bool>(denied).await);
    let marker = format!("select {{schema}}.schema_version_{version}()::text");
    assert_eq!(store.scalar::<String>(&marker).await, version.to_string());
}

/// Generates the migration after this build's last one, with a hand-written table and view.
fn next_migration(current: &[File]) -> (usize, Vec<File>) {
    let version = usize::try_from(Probe::SCHEMA_VERSION).expect("versions are positive") + 1;
    let released = (1..version).flat_map(|version| files(&format!("{version:04}")));
    let released: Vec<File> = files(".").into_iter().chain(released).collect();
    let hand_written = [
        ("10_tables", "create table {schema}.note (body text);"),
        ("60_views", "create view {schema}.notes as select {schema}.note_count() as n;"),
    ];
    let hand_written =
        hand_written.map(|(name, text)| file(&format!("{version:04}/{name}.sql"), text));
    let next = migration::generate(version, &released, current, &hand_written);
    (version, next.expect("the changes are valid"))
}

async fn migrated() -> Option<Store> {
    let store = Store::shared().await?;
    migrate(&store).await;
    Some(store)
}

async fn migrate(store: &Store) {
    let migration = migration_sql(&store.config()).expect("the configuration is valid");
    store.run(&migration).await;
}

fn file(path: &str, text: &str) -> File {
    let (path, text) = (path.to_owned(), text.to_owned());
    File { path, text }
}

/// Reads the SQL files in a subdirectory of `sql`, in order.
fn files(directory: &str) -> Vec<File> {
    let mut files = Vec::new();
    for entry in fs::read_dir(format!("{DIRECTORY}/{directory}")).expect("the directory exists") {
        let entry = entry.expect("the directory is readable");
        if entry.path().extension().is_some_and(|it| it == "sql") {
            let path = format!("{directory}/{}", entry.file_name().display());
            let text = fs::read_to_string(entry.path()).expect("the file is readable");
            files.push(File { path, text });
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

async fn apply(store: &Store, files: &[File]) {
    let quoted_schema = format!("\"{}\"", store.schema.name());
    for file in files {
        store.run(&file.text.replace("{schema}", &quoted_schema)).await;
    }
}

/// Applies `listing` over the schema, and describes what changed and what it left out.
async fn differences(store: &Store, listing: &[File]) -> Vec<String> {
    let before = definitions(store).await;
    apply(store, listing).await;
    let describe = |(name, after): (String, Definition)| match before.get(&name) {
        None => Some(format!("{name} is listed but does not exist")),
        Some(before) if before.written_by == after.written_by => {
            Some(format!("{name} is not listed"))
        }
        Some(before) => (before.tokens != after.tokens).then(|| format!("{name} has changed")),
    };
    let after = definitions(store).await;
    after.into_iter().filter_map(describe).collect()
}

struct Definition {
    /// The transaction or subtransaction that last created or replaced the function.
    written_by: String,
    /// The normalized definition, followed by the function's OID, owner and privileges.
    tokens: Vec<String>,
}

/// Returns every function's definition, keyed by signature.
async fn definitions(store: &Store) -> BTreeMap<String, Definition> {
    let rows = store.client.query(&store.sql(DEFINITIONS), &[]).await;
    let mut definitions = BTreeMap::new();
    for row in rows.expect("query failed") {
        let mut tokens = lexer::normalize(row.get(2)).expect("the definition is valid");
        tokens.push(row.get(3));
        let written_by = row.get(1);
        definitions.insert(row.get(0), Definition { written_by, tokens });
    }
    definitions
}
