//! The SQL that fences a transaction, independent of any client library.

use std::fmt::Write as _;

use coordinator_backend_kit::__private::{MEMORY_CANNOT_FENCE, is_memory_store};
use coordinator_backend_kit::check_position;
use coordinator_core::{BoxError, Key, Lease, StoreId};

use super::error::FenceError;
use crate::names::Schema;
use crate::pgpool::on_primary;

/// The statement behind [`Fence`](crate::Fence) and [`SaveIn`](crate::SaveIn), for clients that
/// [`PgTx`](crate::PgTx) doesn't support.
///
/// Get the lease from [`LeaseGuard::lease`](coordinator_core::LeaseGuard::lease), and run
/// [`Self::sql`] with [`Self::parameters`] inside your transaction. The statement also checks that
/// the transaction is connected to the store that granted the lease. It raises an error if the
/// lease has been taken over, or if it runs outside a transaction, where it would protect nothing.
///
/// `docs/fencing-with-other-drivers.md` in the repository has examples for `SeaORM`, Diesel and
/// sqlx 0.8.
#[derive(Debug, Clone)]
pub struct FenceStatement {
    lease: Lease,
    query: String,
    /// Does the same as `query`, but fails outside a transaction. Only a procedure can check that.
    call: Option<String>,
    parameters: Vec<String>,
}

impl FenceStatement {
    /// Fences the transaction.
    pub fn fence(lease: &Lease) -> Result<Self, FenceError> {
        Self::checked(lease, "fence", "fence", "")
    }

    /// Fences a shard, and returns its position in the second column, `load_in`.
    pub fn load(lease: &Lease) -> Result<Self, FenceError> {
        Self::checked(lease, "load", "load_in", "")
    }

    /// Fences a shard and saves its position.
    pub fn save(lease: &Lease, position: String) -> Result<Self, FenceError> {
        let mut statement = Self::checked(lease, "save", "save_in", ", $5")?;
        check_position(&position).map_err(|error| FenceError::Rejected {
            key: lease.key.clone(),
            source: error.into(),
        })?;
        statement.parameters.push(position);
        Ok(statement)
    }

    /// Calls a function that takes the key, the token and then `arguments`, each with its SQL type.
    pub(crate) fn with_arguments(
        lease: &Lease,
        function: &str,
        arguments: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Result<Self, FenceError> {
        let mut call = format!("{function}($3, $4::text::bigint");
        let mut values = Vec::new();
        for (number, (sql_type, value)) in (5..).zip(arguments) {
            write!(call, ", ${number}::text::{sql_type}").ok();
            values.push(value);
        }
        let mut statement = Self::calling(lease, &format!("{call})"))?;
        statement.parameters.extend(values);
        Ok(statement)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.lease.key
    }

    /// Returns the SQL. Its placeholders (`$1`, `$2`, …) each appear once, in order. It is a `call`
    /// statement that returns one row, so it can't be a subquery.
    pub fn sql(&self) -> &str {
        self.call.as_ref().unwrap_or(&self.query)
    }

    /// Like [`Self::sql`], but returns a query, for callers that are known to have a transaction.
    #[doc(hidden)]
    pub fn __query(&self) -> &str {
        &self.query
    }

    /// Returns the parameters, which all have the type `text`.
    pub fn parameters(&self) -> &[String] {
        &self.parameters
    }

    /// Interprets your client's error, given the server's SQLSTATE `code` and `detail` field.
    pub fn error(&self, code: Option<&str>, detail: Option<&str>, source: BoxError) -> FenceError {
        let detail = detail.unwrap_or_default();
        let key = self.lease.key.clone();
        match code {
            Some("CO002") => FenceError::Refused {
                key,
                token: self.lease.token,
                higher: detail.parse().unwrap_or_default(),
            },
            Some("CO003") if detail == "snapshot" => FenceError::Conflict { key, source },
            Some("CO003") => FenceError::NoRow { key },
            Some("CO004") => FenceError::OtherStore {
                lease: self.lease.store.clone(),
                found: format!("the transaction is connected to `{detail}`"),
            },
            Some("25P01") => FenceError::Rejected {
                key,
                source: "fencing requires a transaction; run the statement inside the one that it \
                         protects, not on a pool or in autocommit mode"
                    .into(),
            },
            // The schema or its functions do not exist.
            Some("3F000" | "42883") => FenceError::OtherStore {
                lease: self.lease.store.clone(),
                found: "the transaction's database has no such schema".to_owned(),
            },
            // A serialization failure, a deadlock or the application's `lock_timeout`.
            Some("40001" | "40P01" | "55P03") => FenceError::Conflict { key, source },
            Some(code) if !is_outage(code) => FenceError::Rejected { key, source },
            Some(_) | None => FenceError::Unavailable { key, source },
        }
    }

    /// Creates a statement that applications run themselves. `more` is any further arguments.
    fn checked(
        lease: &Lease,
        action: &str,
        function: &str,
        more: &str,
    ) -> Result<Self, FenceError> {
        let arguments = format!("$3, $4::text::bigint{more}");
        let call = format!("call {{schema}}.fence_transaction('{action}', $1, $2, {arguments})");
        let statement = Self::calling(lease, &format!("{function}({arguments})"))?;
        Ok(Self { call: location(&lease.store).map(|it| it.schema.sql(&call)), ..statement })
    }

    /// Calls one of the schema's functions, whose first arguments are the key (`$3`) and the token
    /// (`$4`).
    fn calling(lease: &Lease, function: &str) -> Result<Self, FenceError> {
        let Location { cluster, database, schema } =
            location(&lease.store).ok_or_else(|| FenceError::OtherStore {
                lease: lease.store.clone(),
                found: why_not_postgres(&lease.store).to_owned(),
            })?;
        let sql =
            format!("select {{schema}}.check_store($1, $2)::text, {{schema}}.{function}::text");
        let token = i64::from(lease.token).to_string();
        Ok(Self {
            lease: lease.clone(),
            query: on_primary(&schema.sql(&sql)),
            call: None,
            parameters: [cluster, database, lease.key.as_str(), &token].map(str::to_owned).into(),
        })
    }
}

fn why_not_postgres(store: &StoreId) -> &'static str {
    if is_memory_store(store) {
        MEMORY_CANNOT_FENCE
    } else {
        "the lease was not granted by Postgres; send its token with your writes instead"
    }
}

/// Returns whether a SQLSTATE is a connection error, a lack of resources, an operator intervention, a
/// system error or a timeout that ended the session.
fn is_outage(code: &str) -> bool {
    // `idle_in_transaction_session_timeout` or `transaction_timeout`.
    let is_session_timeout = matches!(code, "25P03" | "25P04");
    is_session_timeout || matches!(code.get(..2), Some("08" | "53" | "57" | "58"))
}

struct Location<'a> {
    cluster: &'a str,
    database: &'a str,
    schema: Schema,
}

/// Parses a store ID of the form `postgres:cluster/database/schema`.
fn location(store: &StoreId) -> Option<Location<'_>> {
    let (cluster, rest) = store.as_str().strip_prefix("postgres:")?.split_once('/')?;
    let (database, schema) = rest.rsplit_once('/')?;
    Some(Location { cluster, database, schema: Schema::new(schema).ok()? })
}
