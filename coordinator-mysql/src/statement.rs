//! SQL statements with owned parameters, and access to their results.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use coordinator_backend_kit::StoreError;
use coordinator_core::Moment;
use sqlx::mysql::{MySqlArguments, MySqlRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, MySql, Row as _};

use crate::error::StoreResult;

pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Unix time in microseconds, in a UTC session. Unlike `NOW`, `SYSDATE` is evaluated after the
/// statement's snapshot is taken, so a row is never newer than the clock reading (R3).
const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', SYSDATE(6))";

/// The server lets administrators write despite `read_only`, so statements check it themselves.
/// MariaDB 12 changed it from a number to a name.
const WRITABLE: &str = "(CAST(@@read_only AS BINARY) IN ('0', 'OFF'))";

/// The server's fingerprint. Sessions would disagree if they cached it, because `server_id` can
/// change at run time.
const SERVER: &str =
    "CRC32(CONCAT_WS('/', HEX(@@hostname), @@port, @@global.server_id, HEX(@@datadir)))";

/// Whether the identity row `i` was written by this run of this server (I1).
const SAME_SERVER: &str = "(i.server = {server} AND i.boot = @coordinator_boot)";

/// Transferring more than this may take seconds on a slow link.
const LARGE_BYTES: usize = 64 * 1024;

/// A statement in which `{p}` stands for the table prefix. `{now}`, `{writable}`, `{server}` and
/// `{same_server}` stand for the expressions above.
#[derive(Clone)]
pub(crate) struct Statement {
    sql: Cow<'static, str>,
    parameters: Vec<Parameter>,
    /// The size of the parameters, and of the result if it is known.
    data_bytes: usize,
}

#[derive(Clone)]
enum Parameter {
    Number(i64),
    Bytes(Vec<u8>),
}

impl Statement {
    pub(crate) fn new(sql: impl Into<Cow<'static, str>>) -> Self {
        Self { sql: sql.into(), parameters: Vec::new(), data_bytes: 0 }
    }

    /// Sends a whole transaction as one request, so that the server commits it without waiting for
    /// this process. It can't have parameters.
    pub(crate) fn transaction(statements: &str) -> Self {
        Self::new(format!("START TRANSACTION; {statements}; COMMIT"))
    }

    pub(crate) fn is_transaction(&self) -> bool {
        self.sql.starts_with("START TRANSACTION")
    }

    /// Binds a number, saturating at the limit of `BIGINT`.
    pub(crate) fn number(mut self, number: u64) -> Self {
        self.parameters.push(Parameter::Number(number.try_into().unwrap_or(i64::MAX)));
        self
    }

    pub(crate) fn time(self, time: Moment) -> Self {
        self.number(micros(time.as_duration()))
    }

    pub(crate) fn bytes(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.parameters.push(Parameter::Bytes(bytes.as_ref().to_vec()));
        self.data_bytes += bytes.as_ref().len();
        self
    }

    /// Declares the size of the result.
    pub(crate) fn returning(mut self, bytes: u64) -> Self {
        self.data_bytes = self.data_bytes.saturating_add(bytes.try_into().unwrap_or(usize::MAX));
        self
    }

    /// Returns whether a late response may just mean that data is still in transit.
    pub(crate) fn is_large(&self) -> bool {
        self.data_bytes > LARGE_BYTES
    }

    /// Statements without parameters are sent as text, which keeps them out of the server's limited
    /// pool of prepared statements.
    pub(crate) fn is_text(&self) -> bool {
        self.parameters.is_empty()
    }

    /// Returns whether a write checks `read_only`. For DDL, that is up to the caller.
    pub(crate) fn is_guarded(&self) -> bool {
        self.sql.contains("{writable}") || self.sql.starts_with("CREATE TABLE")
    }

    pub(crate) fn sql(&self, prefix: &str) -> AssertSqlSafe<String> {
        let mut sql = String::with_capacity(self.sql.len() * 2);
        expand(&self.sql, prefix, &mut sql);
        AssertSqlSafe(sql)
    }

    /// Returns the SQL with the parameters as literals.
    pub(crate) fn inlined(&self, prefix: &str) -> String {
        if self.is_text() {
            return self.sql(prefix).0;
        }
        let mut literals = self.parameters.iter().map(|parameter| match parameter {
            Parameter::Number(number) => number.to_string(),
            Parameter::Bytes(bytes) => Hex(bytes).to_string(),
        });
        let sql: String = self
            .sql
            .split('?')
            .map(|part| part.to_owned() + &literals.next().unwrap_or_default())
            .collect();
        Self::new(sql).sql(prefix).0
    }

    pub(crate) fn query(&self, prefix: &str) -> Query<'_, MySql, MySqlArguments> {
        self.parameters.iter().fold(sqlx::query(self.sql(prefix)), |query, parameter| {
            match parameter {
                Parameter::Number(number) => query.bind(number),
                Parameter::Bytes(bytes) => query.bind(bytes),
            }
        })
    }
}

fn expand(template: &str, prefix: &str, sql: &mut String) {
    for part in template.split('{') {
        let (name, rest) = part.split_once('}').unwrap_or(("", part));
        match name {
            "p" => sql.push_str(prefix),
            "now" => sql.push_str(NOW),
            "writable" => sql.push_str(WRITABLE),
            "server" => sql.push_str(SERVER),
            "same_server" => expand(SAME_SERVER, prefix, sql),
            other => sql.push_str(other),
        }
        sql.push_str(rest);
    }
}

/// Formats bytes as a SQL literal.
pub(crate) struct Hex<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("x'")?;
        for byte in self.0 {
            write!(f, "{byte:02x}")?;
        }
        f.write_str("'")
    }
}

/// A result row. `NULL` reads as zero or as empty.
pub(crate) struct Row(pub(crate) MySqlRow);

impl Row {
    /// Reads an integer of any width or signedness, since these differ between servers.
    pub(crate) fn number(&self, column: usize) -> StoreResult<u64> {
        let number: Option<u64> = self.0.try_get_unchecked(column).map_err(StoreError::rejected)?;
        Ok(number.unwrap_or_default())
    }

    pub(crate) fn time(&self, column: usize) -> StoreResult<Moment> {
        Ok(Moment::since_origin(Duration::from_micros(self.number(column)?)))
    }

    pub(crate) fn bytes(&self, column: usize) -> StoreResult<&[u8]> {
        let bytes: Option<&[u8]> =
            self.0.try_get_unchecked(column).map_err(StoreError::rejected)?;
        Ok(bytes.unwrap_or_default())
    }

    pub(crate) fn text(&self, column: usize) -> StoreResult<String> {
        Ok(String::from_utf8_lossy(self.bytes(column)?).into_owned())
    }

    /// Reads every column of a statement that was sent as text.
    pub(crate) fn into_texts(self) -> Vec<String> {
        (0..self.0.len()).map(|column| self.text(column).unwrap_or_default()).collect()
    }
}

pub(crate) fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}
