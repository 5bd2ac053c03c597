//! What the checks for database locks have in common.

use std::time::Duration;

/// A lock that lasts this long is reported. Routine maintenance takes shorter ones.
pub(super) const PERSISTENCE: Duration = Duration::from_secs(2);

pub(super) const EFFECT: &str =
    "This lock blocks Coordinator's requests, so leases can expire and new ones can't be acquired.";

pub(super) const STALL_EFFECT: &str =
    "Grants and renewals block until commits resume, so leases can expire.";

/// Statements that take strong locks.
const MAINTENANCE: [&str; 14] = [
    "ALTER", "ANALYZE", "BACKUP", "CLUSTER", "CREATE", "DROP", "FLUSH", "LOCK", "OPTIMIZE",
    "REINDEX", "RENAME", "REPAIR", "TRUNCATE", "VACUUM",
];
const OTHERS: [&str; 8] = ["CALL", "COMMIT", "COPY", "DELETE", "DO", "INSERT", "SELECT", "UPDATE"];

/// Returns a statement's first keyword, which is all that a report may show of another session's
/// SQL. The rest could contain a password.
pub(super) fn keyword(sql: &str) -> Option<&'static str> {
    let word =
        without_leading_comments(sql).split(|letter: char| !letter.is_ascii_alphabetic()).next()?;
    MAINTENANCE.into_iter().chain(OTHERS).find(|keyword| keyword.eq_ignore_ascii_case(word))
}

#[cfg(feature = "mysql")]
pub(super) fn is_maintenance(keyword: &str) -> bool {
    MAINTENANCE.contains(&keyword)
}

fn without_leading_comments(mut sql: &str) -> &str {
    loop {
        sql = sql.trim_start();
        let end = match sql.get(..2) {
            Some("/*") => "*/",
            Some("--") => "\n",
            _ => return sql,
        };
        sql = sql.split_once(end).map_or("", |(_, rest)| rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_keyword_is_taken_from_a_statement() {
        for (sql, expected) in [
            ("vacuum(full) t", Some("VACUUM")),
            (" /* tool */ -- step 1\nAlter user u password 'x'", Some("ALTER")),
            ("hunter2", None),
            ("/* select", None),
            ("é", None),
            ("", None),
        ] {
            assert_eq!(keyword(sql), expected, "{sql}");
        }
    }
}
