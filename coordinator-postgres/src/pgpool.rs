//! Keeps Pgpool-II from answering our queries with stale data (P30).
//!
//! Pgpool-II sends reads to standbys by default, and can also cache their results. It does neither
//! for a query that has a locking clause. Its `/*NO LOAD BALANCE*/` comment isn't enough, because
//! that doesn't bypass the cache, and has no effect with `allow_sql_comments = on`.

/// This locks nothing, and the planner discards it, so it even works on a standby.
const LOCKING_CLAUSE: &str = "primary_only as (select for share)";

/// Adds a locking clause to a query, and returns any other statement unchanged.
pub(crate) fn on_primary(statement: &str) -> String {
    for with in ["with recursive ", "with "] {
        if let Some(rest) = statement.strip_prefix(with) {
            return format!("{with}{LOCKING_CLAUSE}, {rest}");
        }
    }
    if statement.starts_with("select ") {
        format!("with {LOCKING_CLAUSE} {statement}")
    } else {
        statement.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queries_get_the_locking_clause() {
        for (statement, expected) in [
            ("select 1", "with _ select 1"),
            ("with a as (…) …", "with _, a as (…) …"),
            ("with recursive a as (…) …", "with recursive _, a as (…) …"),
            ("listen a", "listen a"),
        ] {
            assert_eq!(on_primary(statement), expected.replace('_', LOCKING_CLAUSE));
        }
    }
}
