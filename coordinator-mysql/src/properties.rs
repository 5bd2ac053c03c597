//! The properties of this crate's parsers, for its unit tests and `cargo xtask fuzz`.

use coordinator_core::__private::percent_decoded;
use coordinator_core::BoxError;
use sqlx::ConnectOptions as _;

use crate::MySqlConfig;

/// Parses a URL without connecting. Returns the `Debug` output and the password.
pub fn parse_url(url: &str) -> Result<(String, Option<String>), BoxError> {
    let config = MySqlConfig::from_url(url)?;
    // sqlx only reveals the password in a URL, and panics if the other parts don't form one.
    let options = config.options.clone().host("h").username("u");
    let password = options.to_url_lossy().password().and_then(percent_decoded);
    Ok((format!("{config:?}"), password))
}

#[test]
fn mutated_urls_never_show_or_alter_a_password() {
    coordinator_inputs::urls::test(parse_url);
}

/// These URLs are also seeds for the test above.
#[test]
fn urls_with_every_kind_of_parameter_are_accepted() {
    for url in [
        "mysql://me:pw@db:3307/shop?prefix=a&max_ttl=1m&poll_interval=50ms&max_connections=8",
        "mariadb://me@/shop?socket=/run/mysqld.sock&migrate=false&connect_timeout=5",
        "mysql+pymysql://[::1]/shop?user=me&password=pw&ssl-mode=verify_ca&ssl-ca=ca.pem",
    ] {
        assert!(parse_url(url).is_ok(), "{url}");
    }
}
