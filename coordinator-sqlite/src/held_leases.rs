//! A table of the leases that have a holder, so that listing them doesn't read released ones.
//!
//! Triggers maintain the table, so it also covers writes from older versions. A partial index would
//! be simpler, but SQLite would rewrite one of its pages on every renewal.

use coordinator_backend_kit::__private::HELD_LEASE_TEXT as TEXT;
use rusqlite::{Connection, ErrorCode};

/// Selects the records whose names match a pattern and whose values contain [`TEXT`].
pub(crate) const SEARCH: &str = "SELECT name, revision, value FROM held_lease \
    CROSS JOIN record USING (name) WHERE held_lease.name GLOB ? AND instr(value, ?)";
/// Selects whether the table and its three triggers exist.
pub(crate) const EXISTS: &str =
    "SELECT count(*) = 4 FROM sqlite_schema WHERE name GLOB 'held_lease*'";

/// Creates the table if it is missing and there is room. A full database must still open, or its
/// expired messages would never be deleted.
pub(crate) fn create(connection: &Connection) -> rusqlite::Result<()> {
    if connection.query_row(EXISTS, (), |row| row.get(0))? {
        return Ok(());
    }
    match create_and_fill(connection) {
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::DiskFull) => Ok(()),
        created => created,
    }
}

fn create_and_fill(connection: &Connection) -> rusqlite::Result<()> {
    let is_held = |row: &str| format!("instr({row}.value, CAST('{TEXT}' AS BLOB)) > 0");
    let new_is_held = is_held("new");
    let record_is_held = is_held("record");
    let refresh = format!(
        "WHEN ({new_is_held}) <> EXISTS (SELECT * FROM held_lease WHERE name = new.name) BEGIN
            DELETE FROM held_lease WHERE name = new.name;
            INSERT INTO held_lease SELECT new.name WHERE {new_is_held};
        END"
    );
    let transaction = connection.unchecked_transaction()?;
    transaction.execute_batch(&format!(
        "CREATE TABLE IF NOT EXISTS held_lease (name TEXT PRIMARY KEY) STRICT, WITHOUT ROWID;
        CREATE TRIGGER IF NOT EXISTS held_lease_insert AFTER INSERT ON record {refresh};
        CREATE TRIGGER IF NOT EXISTS held_lease_update AFTER UPDATE OF value ON record {refresh};
        CREATE TRIGGER IF NOT EXISTS held_lease_delete AFTER DELETE ON record
            BEGIN DELETE FROM held_lease WHERE name = old.name; END;
        DELETE FROM held_lease;
        INSERT INTO held_lease SELECT name FROM record WHERE {record_is_held}"
    ))?;
    transaction.commit()
}

#[cfg(test)]
mod tests {
    use rusqlite::StatementStatus;

    use super::*;

    #[test]
    fn every_kind_of_write_is_tracked_and_released_leases_are_not_read() {
        let connection = Connection::open_in_memory().unwrap();
        let run = |sql: &str| {
            let sql = sql.replace("HELD", &format!("CAST('{TEXT}' AS BLOB)"));
            connection.execute_batch(&sql).unwrap();
        };
        let held = || {
            let mut search = connection.prepare(SEARCH).unwrap();
            let rows = search.query_map(("*", TEXT.as_bytes()), |row| row.get::<_, String>(0));
            let names: String = rows.unwrap().map(Result::unwrap).collect();
            assert!(search.get_status(StatementStatus::VmStep) < 100);
            names
        };
        run("CREATE TABLE record (name TEXT PRIMARY KEY, revision, value);
            WITH n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n LIMIT 1000)
                INSERT INTO record SELECT i, 1, x'' FROM n;
            INSERT INTO record VALUES ('a', 1, HELD)");
        run("PRAGMA max_page_count = 1");
        create(&connection).expect("a full database should open");
        assert_eq!(connection.query_row(EXISTS, (), |row| row.get(0)), Ok(false));
        run("PRAGMA max_page_count = 1000");
        create(&connection).unwrap();
        assert_eq!(held(), "a");
        for (write, expected) in [
            ("INSERT INTO record VALUES ('b', 1, HELD)", "ab"),
            ("REPLACE INTO record VALUES ('b', 2, HELD)", "ab"),
            ("REPLACE INTO record VALUES ('a', 2, x'')", "b"),
            ("UPDATE record SET value = HELD WHERE name = 'a'", "ab"),
            ("UPDATE record SET value = x'' WHERE name = 'b'", "a"),
            ("DELETE FROM record WHERE name = 'a'", ""),
        ] {
            run(write);
            assert_eq!(held(), expected, "{write}");
            // The search filters out stale rows, so also check that there are none.
            let rows = connection.query_row("SELECT count(*) FROM held_lease", (), |it| it.get(0));
            assert_eq!(rows, Ok(i64::try_from(expected.len()).unwrap()), "{write}");
        }
    }
}
