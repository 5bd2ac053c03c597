//! The grants for a role that uses the schema but does not migrate it.

use crate::config::PostgresConfig;
use crate::error::ConnectError;
use crate::names::Schema;

const GRANTS: &str = "\
    grant usage on schema {schema} to {role};\n\
    grant select, insert, update, delete on all tables in schema {schema} to {role};\n\
    revoke insert, update, delete on {schema}.history from {role};\n\
    grant usage on all sequences in schema {schema} to {role};\n\
    grant execute on all routines in schema {schema} to {role};\n\
    alter default privileges in schema {schema} grant select, insert, update, delete on tables to {role};\n\
    alter default privileges in schema {schema} grant usage on sequences to {role};\n\
    alter default privileges in schema {schema} grant execute on routines to {role};\n";

/// The statements that grant a role all it needs to run with `migrate(false)`, and nothing more: it
/// can use what is in the schema, but cannot create, change or drop any of it. The role needs no
/// attribute, and no membership in another role. The owner of the schema runs them; objects of
/// later migrations by the same owner are granted as well.
///
/// # Errors
/// [`ConnectError::BadSchema`], or [`ConnectError::BadSetting`].
pub fn role_sql(config: &PostgresConfig, role: &str) -> Result<String, ConnectError> {
    let schema = Schema::new(&config.clone().checked()?.schema)?;
    let quoted = format!("\"{}\"", role.replace('"', "\"\""));
    // The role's name is replaced last: it may contain anything.
    Ok(schema.sql(GRANTS).replace("{role}", &quoted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_quotes_stays_a_name() -> Result<(), ConnectError> {
        let config = PostgresConfig::new("").schema("billing");
        let text = role_sql(&config, "a\"; drop table {schema}.x; --")?;
        assert!(text.starts_with(
            "grant usage on schema \"billing\" to \"a\"\"; drop table {schema}.x; --\";"
        ));
        Ok(())
    }

    #[test]
    fn the_statements_follow_the_url_as_a_connection_does() -> Result<(), ConnectError> {
        let url = "postgres://h/db?schema=billing&max_ttl_seconds=7";
        let (unread, read) = (PostgresConfig::new(url), PostgresConfig::from_url(url)?);
        assert_eq!(role_sql(&unread, "app")?, role_sql(&read, "app")?);
        assert!(crate::migration_sql(&unread)? == crate::migration_sql(&read)?);
        // No process could connect to such a schema.
        let refused = crate::migration_sql(&read.max_ttl(std::time::Duration::ZERO));
        assert!(matches!(refused, Err(ConnectError::BadSetting { .. })));
        Ok(())
    }
}
