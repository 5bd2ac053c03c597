//! The properties of this crate's parsers, for its unit tests and `cargo xtask fuzz`.

use coordinator_core::BoxError;

use crate::RedisConfig;
use crate::endpoint::Endpoint;

/// Parses a URL without connecting. Returns the `Debug` output and the password.
pub fn parse_url(url: &str) -> Result<(String, Option<String>), BoxError> {
    let config = RedisConfig::from_url(url)?;
    let endpoint = Endpoint::parse(&config.url)?;
    Ok((format!("{config:?} {endpoint:?}"), endpoint.login.password))
}

#[test]
fn mutated_urls_never_show_or_alter_a_password() {
    coordinator_inputs::urls::test(parse_url);
}

#[test]
fn errors_do_not_quote_a_password_that_resembles_a_query() {
    for url in [
        "redis://:a@b?secret@h",
        "redis://:a/b?durable=secret@h",
        "rediss://:a@b?tls_verify=secret@h",
    ] {
        let error = parse_url(url).unwrap_err().to_string();
        assert!(error.contains("%40") && !error.contains("secret"), "{error}");
    }
}
