//! Reads Coordinator's own parameters from a connection URL.

use std::time::Duration;

use coordinator_backend_kit::__private::{FromParameter, Parameter, Query, UrlError, UrlResult};
use coordinator_core::__private::unquotable_query;

use super::{Cursors, PostgresConfig, Spill, Takeover};
use crate::error::ConnectError;
use crate::session::split_parameters;

impl PostgresConfig {
    /// Applies Coordinator's parameters and removes them from the URL.
    pub(super) fn read(mut self) -> Result<Self, ConnectError> {
        let url = self.url.clone();
        // Syntax errors are reported when connecting.
        let Ok((address, mut query)) = split_parameters(&url) else {
            return Ok(self);
        };
        if let Err(error) = self.take_parameters(&mut query) {
            return Err(match unquotable_query(&url).map_or(error, UrlError::from) {
                UrlError::Value(setting, given, wanted) => {
                    ConnectError::BadSetting { setting, given: format!("`{given}`"), wanted }
                }
                UrlError::Other(reason) => ConnectError::BadUrl { reason },
            });
        }
        self.url = match (address, query.join("&").as_str()) {
            // If only our parameters were given, default to the local server.
            (_, "") => address.unwrap_or("postgres://").to_owned(),
            (Some(address), rest) => format!("{address}?{rest}"),
            (None, _) => query.join(" "),
        };
        Ok(self)
    }

    fn take_parameters(&mut self, query: &mut Query) -> UrlResult {
        // These two are also libpq parameters. For compatibility, a value set in code takes
        // precedence.
        let defaults = Self::new("");
        if self.application_name == defaults.application_name {
            query.set("application_name", &mut self.application_name)?;
        }
        if self.connect_timeout == defaults.connect_timeout {
            query.set("connect_timeout", &mut self.connect_timeout)?;
            if self.connect_timeout.is_zero() {
                self.connect_timeout = Duration::MAX;
            }
        }
        for parameter in query.take_all(&["takeover"])? {
            self.takeover = parameter
                .one_of(&[("evidence", Takeover::Evidence), ("wait-out", Takeover::WaitOut)])?;
        }
        self.spill = take_spill(query, self.spill)?;
        for parameter in query.take_all(&["cursors"])? {
            self.cursors = parameter
                .one_of(&[("watermark", Cursors::Watermark), ("counter", Cursors::Counter)])?;
        }
        if let Some(retention) = query.take_with(&["retention"], positive_duration)? {
            self.retention = retention;
            self.retention_is_set = true;
        }
        self.max_ttl = query.take_max_ttl()?.unwrap_or(self.max_ttl);
        if let Some(direct) = query.take::<bool>("direct")? {
            self.direct = Some(direct);
            self.expects_pooler = !direct;
        }
        query.set("schema", &mut self.schema)?;
        query.set("cleanup", &mut self.cleanup)?;
        query.set("migrate", &mut self.migrate)?;
        query.set("trust_empty_store", &mut self.trust_empty_store)?;
        query.set("quarantine_new_schema", &mut self.quarantine_new_schema)?;
        query.set("fast_death", &mut self.fast_death)?;
        query.set("evict_writers", &mut self.evict_writers)
    }
}

/// Applies `spill`, and `durable`, which every store with durable messages accepts.
fn take_spill(query: &mut Query, current: Spill) -> UrlResult<Spill> {
    let mut spill = None;
    for parameter in query.take_all(&["spill"])? {
        spill = Some(parameter.one_of(&[
            ("overflow", Spill::Overflow),
            ("always", Spill::Always),
            ("never", Spill::Never),
        ])?);
    }
    match (query.take::<bool>("durable")?, spill) {
        (Some(durable), Some(spill)) if durable != (spill == Spill::Always) => Err(UrlError::Other(
            "`durable` and `spill` conflict, because `durable=true` means `spill=always`; remove \
             one of them"
                .to_owned(),
        )),
        (_, Some(spill)) => Ok(spill),
        (Some(true), None) => Ok(Spill::Always),
        (Some(false), None) if current == Spill::Always => Ok(Spill::default()),
        (_, None) => Ok(current),
    }
}

fn positive_duration(parameter: &Parameter) -> UrlResult<Duration> {
    let duration = Duration::parse(parameter)?;
    if duration.is_zero() {
        return Err(parameter.expected("a positive duration, such as `72h`"));
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::DEFAULT_RETENTION;

    #[test]
    fn our_parameters_are_applied_and_removed_from_the_url() -> Result<(), ConnectError> {
        let url = "postgres://me@h/db?schema=billing&sslmode=require&takeover=wait-out&direct=true\
            &application_name=invoices&connect_timeout=30";
        let config = PostgresConfig::from_url(url)?;
        assert_eq!(config.url, "postgres://me@h/db?sslmode=require");
        assert_eq!(config.schema, "billing");
        assert_eq!(config.application_name, "invoices");
        assert_eq!(config.takeover, Takeover::WaitOut);
        assert_eq!(config.direct, Some(true));
        assert_eq!(config.connect_timeout, Duration::from_secs(30));
        Ok(())
    }

    #[test]
    fn key_value_strings_accept_the_same_parameters() -> Result<(), ConnectError> {
        let config =
            PostgresConfig::from_url(r"host=h schema=billing password='a \'b' connect_timeout=30")?;
        assert_eq!(config.url, r"host='h' password='a \'b'");
        assert_eq!(config.schema, "billing");
        assert_eq!(config.connect_timeout, Duration::from_secs(30));
        assert_eq!(PostgresConfig::from_url("schema=billing")?.url, "postgres://");
        assert_eq!(PostgresConfig::from_url("nonsense")?.url, "nonsense");
        Ok(())
    }

    #[test]
    fn retention_needs_a_unit_and_counts_as_explicit_even_at_the_default()
    -> Result<(), ConnectError> {
        let config = PostgresConfig::from_url("postgres://h/db?retention=1d&cleanup=false")?;
        assert_eq!(config.retention, DEFAULT_RETENTION);
        assert!(config.has_explicit_retention() && !config.cleanup);
        assert!(!PostgresConfig::new("").has_explicit_retention());
        for bad in ["72", "0h", ""] {
            let error = PostgresConfig::from_url(&format!("postgres://h/db?retention={bad}"));
            assert!(error.is_err_and(|error| error.to_string().contains("`72h`")));
        }
        Ok(())
    }

    #[test]
    fn durable_means_that_every_message_is_spilled() -> Result<(), ConnectError> {
        for (url, spill) in [
            ("postgres://h/db?durable=true", Spill::Always),
            ("host=h durable=true", Spill::Always),
            ("postgres://h/db?durable=true&spill=always", Spill::Always),
            ("postgres://h/db?durable=false", Spill::Overflow),
            ("postgres://h/db?durable=false&spill=never", Spill::Never),
        ] {
            let config = PostgresConfig::from_url(url)?;
            assert_eq!(config.spill, spill, "{url}");
            assert!(!config.url.contains("durable"), "{url}");
        }
        for (query, problem) in [
            ("durable=true&spill=never", "conflict"),
            ("spill=overflow&durable=true", "conflict"),
            ("durable=false&spill=always", "conflict"),
            ("durable=maybe", "invalid durable `maybe`"),
        ] {
            let error = PostgresConfig::from_url(&format!("postgres://h/db?{query}"));
            assert!(error.is_err_and(|error| error.to_string().contains(problem)), "{query}");
        }
        Ok(())
    }

    #[test]
    fn an_invalid_value_error_lists_the_valid_values() {
        let error = PostgresConfig::from_url("postgres://h/db?spill=maybe").map(drop);
        let text = error.expect_err("no such policy").to_string();
        assert_eq!(text, "invalid spill `maybe`: expected one of `overflow`, `always`, `never`");
    }
}
