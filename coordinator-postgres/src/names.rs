//! Server-side identifiers: the schema, its channel, 128-bit row IDs and 64-bit advisory lock keys.

use coordinator_core::__private::quoted_parameter;
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::error::ConnectError;

/// The maximum length of a schema name. It leaves room for derived names within Postgres's 63-byte
/// identifier limit.
const MAX_SCHEMA_BYTES: usize = 48;

/// A validated schema name that never needs escaping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Schema(String);

impl Schema {
    pub(crate) fn new(name: &str) -> Result<Self, ConnectError> {
        let has_valid_chars =
            name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        let has_valid_start = name.bytes().next().is_some_and(|byte| !byte.is_ascii_digit());
        let fits = (1..=MAX_SCHEMA_BYTES).contains(&name.len());
        let is_reserved = name.starts_with("pg_");
        if has_valid_chars && has_valid_start && fits && !is_reserved {
            Ok(Self(name.to_owned()))
        } else {
            Err(ConnectError::BadSchema { schema: quoted_parameter(name) })
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Replaces `{schema}` in a statement. The name is quoted because it may be an SQL keyword.
    pub(crate) fn sql(&self, statement: &str) -> String {
        statement.replace("{schema}", &format!("\"{}\"", self.0))
    }

    /// Returns the channel that carries all of this schema's notifications.
    pub(crate) fn channel(&self) -> String {
        format!("{}_bus", self.0)
    }

    /// Returns an object's advisory lock key. The hash includes the schema because advisory locks
    /// are database-wide.
    pub(crate) fn advisory_key(&self, kind: &str, name: &str) -> i64 {
        i64::from_ne_bytes(xxh3_64(&self.tagged(kind, name)).to_ne_bytes())
    }

    /// Returns the advisory lock shared by all listening sessions. The lock shows whether the
    /// schema is in use, even if the schema has been dropped (I5).
    pub(crate) fn fleet_lock(&self) -> i64 {
        self.advisory_key("fleet", "")
    }

    fn tagged(&self, kind: &str, name: &str) -> Vec<u8> {
        [self.as_str(), kind, name].join("\0").into_bytes()
    }
}

/// Hashes a name to a 128-bit row ID. Rows also store the name, to detect collisions (L1).
pub(crate) fn id_of(kind: &str, name: &str) -> Uuid {
    Uuid::from_u128(xxh3_128([kind, name].join("\0").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_names_are_validated() {
        for good in ["coordinator", "a", "_x9", "select"] {
            assert!(Schema::new(good).is_ok(), "{good}");
        }
        let long = "x".repeat(49);
        for bad in ["", "9a", "Upper", "a-b", "a\"b", "pg_x", "é", long.as_str()] {
            assert!(Schema::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn ids_and_keys_differ_by_schema_kind_and_name() -> Result<(), ConnectError> {
        let (a, b) = (Schema::new("a")?, Schema::new("b")?);
        let keys = [
            a.advisory_key("lock", "x"),
            a.advisory_key("term", "x"),
            a.advisory_key("lock", "y"),
            b.advisory_key("lock", "x"),
        ];
        let distinct: std::collections::BTreeSet<_> = keys.iter().collect();
        assert_eq!(distinct.len(), keys.len());
        assert_ne!(id_of("lock", "x"), id_of("member", "x"));
        Ok(())
    }

    /// All releases must agree on row IDs and lock keys.
    #[test]
    fn ids_and_keys_are_pinned() -> Result<(), ConnectError> {
        let schema = Schema::new("coordinator")?;
        assert_eq!(schema.advisory_key("lock", "g/election/scheduler"), PINNED_KEY);
        assert_eq!(id_of("lock", "g/election/scheduler").as_u128(), PINNED_ID);
        assert_eq!(schema.fleet_lock(), PINNED_FLEET);
        Ok(())
    }

    const PINNED_FLEET: i64 = -6_544_611_830_821_281_904;
    const PINNED_KEY: i64 = -4_934_204_354_834_626_694;
    const PINNED_ID: u128 = 305_906_430_190_916_557_195_012_779_496_690_151_510;
}
