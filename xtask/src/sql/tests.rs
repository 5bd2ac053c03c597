//! Runs the command on copies of the real `sql` directory.

use coordinator_servers::Folder;

use super::*;

/// A temporary copy of the sources, in which every migration is released.
struct Checkout {
    sql: Sources,
    /// The version of the next migration.
    next: usize,
    _folder: Folder,
}

impl Checkout {
    fn new() -> Self {
        let folder = Folder::new(None).unwrap();
        copy(&repository().0, &folder.path().join("sql"));
        fs::create_dir_all(folder.path().join("src/schema")).unwrap();
        let sql = Sources(folder.path().join("sql"));
        sql.update().unwrap();
        sql.release().unwrap();
        let next = sql.released().unwrap().len() + 1;
        Self { sql, next, _folder: folder }
    }

    /// Returns a copy in which `functions` are released too.
    fn with_released(functions: &str) -> Self {
        let mut checkout = Self::new();
        checkout.define(functions);
        checkout.sql.update().unwrap();
        checkout.sql.release().unwrap();
        checkout.next += 1;
        checkout
    }

    /// Replaces the test's own file in `sql/current`. `fn ` abbreviates the start of a definition.
    fn define(&self, functions: &str) {
        let text = functions.replace("fn ", "create or replace function {schema}.");
        self.write("current/test.sql", &text);
    }

    fn in_next(&self, name: &str) -> String {
        format!("{:04}/{name}", self.next)
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.sql.0.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, path: &str) -> String {
        self.sql.read(path).unwrap().text
    }

    /// Updates the migration, and lists its definitions, except for the version marker.
    fn generated(&self) -> Vec<String> {
        self.sql.update().unwrap();
        self.sql.check().unwrap();
        let Ok(file) = self.sql.read(&self.in_next("50_functions.generated.sql")) else {
            return Vec::new();
        };
        let mut definitions = file.text.lines().filter_map(|line| {
            let (start, _) = line.strip_prefix("create ")?.split_once('(')?;
            Some(start.replace("function {schema}.", ""))
        });
        assert_eq!(definitions.next(), Some(format!("schema_version_{}", self.next)));
        definitions.collect()
    }
}

fn repository() -> Sources {
    Sources(process::root().join("coordinator-postgres/sql"))
}

fn copy(from: &Path, to: &Path) {
    if from.is_file() {
        fs::copy(from, to).unwrap();
        return;
    }
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name();
        copy(&from.join(&name), &to.join(&name));
    }
}

#[track_caller]
fn assert_fails(outcome: Result<String, String>, expected: &str) {
    let error = outcome.unwrap_err();
    assert!(error.contains(expected), "expected `{expected}` in: {error}");
}

const SAMPLE: &str = "fn sample(a integer, b text default 'x') returns table (c text) \
    language sql stable as $$ select 'one  -- two' || $q$ three $q$ where a=-1 $$;";

#[test]
fn released_migrations_are_unchanged_and_generated_files_are_up_to_date() {
    if let Err(error) = repository().check() {
        panic!("{error}");
    }
}

#[test]
fn an_edit_creates_a_migration_and_reverting_it_removes_the_migration() {
    let checkout = Checkout::with_released(SAMPLE);
    let steps = checkout.read(STEPS);
    let edited = SAMPLE.replace("-1", "-2");
    checkout.define(&edited);
    assert_fails(checkout.sql.check(), "run `cargo xtask sql`");
    assert_eq!(checkout.generated(), ["or replace sample"]);
    let version = format!("VERSION: i32 = {};", checkout.next);
    assert!(checkout.read(STEPS).contains(&version));

    checkout.define(&format!("{edited} fn added() returns int language sql as $$ select 1 $$;"));
    assert_eq!(checkout.generated(), ["or replace sample", "added"]);

    checkout.define(SAMPLE);
    assert_fails(checkout.sql.check(), "out of date");
    assert!(checkout.generated().is_empty());
    assert!(!checkout.sql.0.join(checkout.in_next("")).exists());
    assert_eq!(checkout.read(STEPS), steps);
}

#[test]
fn only_comments_whitespace_and_case_are_ignored() {
    let checkout = Checkout::with_released(SAMPLE);
    let reformatted = SAMPLE
        .replace("(a integer, ", "(\n a INTEGER , -- It's a number.\n")
        .replace("a=-1", "a /* 'nested /* comment */ */ = - 1")
        .replace("$$", "$body$");
    checkout.define(&format!("-- A comment; with a semicolon.\n{reformatted}"));
    assert!(checkout.generated().is_empty());
    for (from, to) in [
        ("one  --", "one --"),
        ("two", "TWO"),
        (" three ", " three  "),
        ("'x'", "'y'"),
        ("a integer", "a integer default 0"),
        ("stable", "volatile"),
        ("a=-1 $$", "a=-1 $$ set jit = off"),
    ] {
        checkout.define(&SAMPLE.replace(from, to));
        assert_eq!(checkout.generated(), ["or replace sample"], "{to}");
    }
}

#[test]
fn quotes_and_operators_are_single_tokens() {
    let tokens = lexer::tokens(r#"E'a\' --' 'b\' 'c''d' "E ""f" $1<=$2 $g$ $$ $g$ h@-i--j"#);
    let texts: Vec<_> = tokens.unwrap().into_iter().map(|it| it.text).collect();
    let expected = r#"E'a\' --'|'b\'|'c''d'|"E ""f"|$1|<=|$2|$g$ $$ $g$|h|@-|i"#;
    assert_eq!(texts.join("|"), expected);
    for unterminated in ["'a", "\"a", "e'a\\'", "$$ a", "/* /* */"] {
        assert!(lexer::tokens(unterminated).is_err(), "{unterminated}");
    }
}

#[test]
fn functions_follow_those_that_postgres_resolves_when_it_creates_them() {
    let checkout = Checkout::new();
    checkout.define(
        "fn a(x int default {schema}.b()) returns int language plpgsql as $$ begin end $$;
         fn b() returns int language sql as $$ select {schema}.c() $$;
         fn c() returns int language plpgsql as $$ begin return {schema}.a(); end $$;",
    );
    assert_eq!(checkout.generated(), ["c", "b", "a"]);
}

#[test]
fn changes_that_would_break_older_processes_are_rejected() {
    let checkout = Checkout::with_released(SAMPLE);
    let overload = "$$; fn sample(a integer) returns int language sql as $$ select 1 $$;";
    for (from, to, expected) in [
        (SAMPLE, "", "is missing from"),
        ("sample", "renamed", "is missing from"),
        ("a integer", "a bigint", "has different parameters"),
        ("a integer", "z integer", "has different parameters"),
        ("(c text)", "(c text, d text)", "has a different result type"),
        ("table (c text)", "text", "has a different result type"),
        (" default 'x'", "", "has lost a parameter default"),
        ("$$;", overload, "can make existing calls ambiguous"),
    ] {
        checkout.define(&SAMPLE.replace(from, to));
        assert_fails(checkout.sql.update(), expected);
    }
}

#[test]
fn invalid_definitions_are_rejected() {
    let checkout = Checkout::new();
    for (text, expected) in [
        (SAMPLE.repeat(2), "is defined twice"),
        ("\ncreate table {schema}.t ();".to_owned(), "test.sql:2: expected `create or replace"),
        ("fn f() returns int return 1;".to_owned(), "needs one body"),
        (SAMPLE.replace("stable", "security definer"), "add `set search_path"),
        (SAMPLE.replace("sample", "schema_version_99"), "reserved"),
        (SAMPLE.replace("$q$", "$step$"), "use a different dollar quote"),
    ] {
        checkout.define(&text);
        assert_fails(checkout.sql.update(), expected);
    }
}

#[test]
fn hand_written_files_run_in_order_around_the_generated_ones() {
    let checkout = Checkout::new();
    let trigger = "create trigger t before insert on {schema}.t execute function {schema}.f();";
    checkout.write(&checkout.in_next("60_triggers.sql"), trigger);
    checkout.write(&checkout.in_next("10_tables.sql"), "create table {schema}.t ();");
    assert_fails(checkout.sql.check(), "out of date");
    assert!(checkout.generated().is_empty());
    let steps = checkout.read(STEPS);
    let directory = checkout.in_next("");
    let files = steps.split(&directory).skip(1);
    let numbers: Vec<_> = files.map(|rest| &rest[..2]).collect();
    assert_eq!(numbers, ["10", "50", "60", "90"]);

    checkout.write(&checkout.in_next("views.sql"), "");
    assert_fails(checkout.sql.update(), "needs a two-digit prefix");
    checkout.write("9999/10_tables.sql", "");
    assert_fails(checkout.sql.update(), "or the next one; move");
}

#[test]
fn mistakes_that_would_only_fail_on_a_server_are_rejected() {
    let checkout = Checkout::new();
    for (name, text, expected) in [
        ("10_a.sql", "create table t ();", "write `{schema}.t`"),
        ("10_a.sql", "create table {SCHEMA}.t ();", "in lower case"),
        ("10_a.sql", "create table {schema}.t ()", "end the last statement"),
        ("10_a.sql", "drop table {schema}.row_lease;", "leave it in place"),
        ("95_a.sql", "create table {schema}.t ();", "a prefix below 90"),
    ] {
        let path = checkout.in_next(name);
        checkout.write(&path, text);
        assert_fails(checkout.sql.update(), expected);
        fs::remove_file(checkout.sql.0.join(path)).unwrap();
    }
    checkout.define(&SAMPLE.replace("a=-1", "wall() is null"));
    assert_fails(checkout.sql.update(), "write `{schema}.wall`");
    checkout.write(&format!("{}/10_a.sql", checkout.next), "");
    assert_fails(checkout.sql.update(), "or the next one; move");
}

#[test]
fn hand_written_files_cannot_change_functions() {
    let checkout = Checkout::new();
    for statement in [
        "CREATE /* a */ FUNCTION f() returns int language sql as 'select 1'",
        "create or replace procedure {schema}.p() language sql as $$ $$",
        "alter function {schema}.wall set jit = off",
        "do $$ begin execute 'drop routine {schema}.wall'; end $$",
    ] {
        checkout.write(&checkout.in_next("10_tables.sql"), statement);
        assert_fails(checkout.sql.check(), "10_tables.sql:1: a hand-written file can't");
    }
}

#[test]
fn edits_to_generated_files_fail_the_check_and_the_release() {
    let checkout = Checkout::new();
    checkout.define(SAMPLE);
    for path in [
        checkout.in_next("50_functions.generated.sql"),
        checkout.in_next("90_privileges.generated.sql"),
        STEPS.to_owned(),
    ] {
        checkout.sql.update().unwrap();
        checkout.write(&path, &(checkout.read(&path) + "\n"));
        assert_fails(checkout.sql.check(), &format!("out of date ({path})"));
        assert_fails(checkout.sql.release(), &format!("out of date ({path})"));
    }
}

#[test]
fn any_change_to_a_released_migration_is_rejected() {
    let checkout = Checkout::with_released(SAMPLE);
    let just_released = format!("{:04}/50_functions.generated.sql", checkout.next - 1);
    for path in ["memory.sql", "0002/50_views.sql", "0003/00_base.sql", &just_released] {
        let original = checkout.read(path);
        checkout.write(path, &format!("{original}\n"));
        assert_fails(checkout.sql.update(), "is released, but");
        checkout.write(path, &original);
    }
    checkout.write("0003/99_added.sql", "");
    assert_fails(checkout.sql.update(), "migration 3 is released");
}
