//! Parses the parameters in a store's URL.
//!
//! A backend takes the parameters that it knows, and then calls [`Query::finish`] to reject the rest.

use std::path::PathBuf;
use std::time::Duration;

use coordinator_core::__private::{percent_decoded, quoted_parameter};

use crate::duration::parse_duration;

/// Parameters that tune the pool or statements of another library, on any SQL database. None of them
/// affects the address, the login or TLS.
pub const POOL_PARAMETERS: &[&str] = &[
    // sqlx and Prisma.
    "statement-cache-capacity",
    "connection_limit",
    "pool_timeout",
    "socket_timeout",
    "statement_cache_size",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    // Django.
    "conn_max_age",
    "conn_health_checks",
    // Rails, Ecto and Doctrine.
    "pool",
    "checkout_timeout",
    "reaping_frequency",
    "idle_timeout",
    "prepared_statements",
    "advisory_locks",
    "reconnect",
    "encoding",
    "timeout",
    "timezone",
    "pool_size",
    "serverVersion",
    "charset",
];

const URL_SYNTAX: &str = "start the parameters with `?`, and separate them with `&`";
const KEY_VALUE_SYNTAX: &str = "separate parameters with spaces, and write an empty value as `''`";

/// A mistake in a URL. It never contains a password.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    /// A parameter's name, its value, and what was expected instead.
    #[error("invalid {0} `{1}`: {2}")]
    Value(&'static str, String, String),
    /// Any other mistake.
    #[error("{0}")]
    Other(String),
}

impl From<&str> for UrlError {
    fn from(reason: &str) -> Self {
        Self::Other(reason.to_owned())
    }
}

/// The result of parsing part of a URL.
pub type UrlResult<T = ()> = Result<T, UrlError>;

/// The parameters that haven't been taken yet, in order.
#[derive(Default)]
#[allow(missing_debug_implementations, reason = "contains passwords")]
pub struct Query {
    parameters: Vec<Parameter<String>>,
    /// Whether these come from a Postgres `key=value` string, which needs different advice.
    is_key_value: bool,
}

/// One parameter.
#[allow(missing_debug_implementations, reason = "may be a password")]
pub struct Parameter<Name = &'static str> {
    /// The decoded name.
    pub name: Name,
    /// The decoded value.
    pub value: String,
    /// The name and value as they were written.
    pub source: String,
    is_malformed: bool,
    /// Whether this may be the rest of a password with an unescaped separator.
    follows_password: bool,
}

impl Query {
    /// Parses the text after `?`. A value with an invalid escape fails when it is taken.
    pub fn parse(text: &str) -> Self {
        let mut query = Self::default();
        for source in text.split('&').filter(|source| !source.is_empty()) {
            let (name, value) = source.split_once('=').unwrap_or((source, ""));
            let added = query.push(&leniently_decoded(name), leniently_decoded(value), source);
            added.is_malformed = percent_decoded(value).is_none();
        }
        query
    }

    /// Returns an empty list for the parameters of a `key=value` string.
    pub fn for_key_value_string() -> Self {
        Self { parameters: Vec::new(), is_key_value: true }
    }

    /// Takes values with invalid escapes literally.
    pub fn lenient(mut self) -> Self {
        for parameter in &mut self.parameters {
            parameter.is_malformed = false;
        }
        self
    }

    /// Appends a parameter that is already decoded.
    pub fn push(&mut self, name: &str, value: String, source: &str) -> &mut Parameter<String> {
        let follows_password = self
            .parameters
            .last()
            .is_some_and(|last| last.follows_password || is_password(&last.name));
        let index = self.parameters.len();
        self.parameters.push(Parameter {
            name: name.to_owned(),
            value,
            source: source.to_owned(),
            is_malformed: false,
            follows_password,
        });
        &mut self.parameters[index]
    }

    /// Returns whether a parameter is present.
    pub fn has(&self, name: &str) -> bool {
        self.parameters.iter().any(|parameter| parameter.name == name)
    }

    /// Returns the remaining parameters as they were written.
    pub fn join(&self, separator: &str) -> String {
        let sources: Vec<_> =
            self.parameters.iter().map(|parameter| parameter.source.as_str()).collect();
        sources.join(separator)
    }

    /// Replaces the first name of each pair with the second.
    pub fn rename(&mut self, aliases: &[(&str, &str)]) {
        for parameter in &mut self.parameters {
            if let Some((_, canonical)) = aliases.iter().find(|(alias, _)| *alias == parameter.name)
            {
                (*canonical).clone_into(&mut parameter.name);
            }
        }
    }

    /// Removes and returns the parameters whose names match.
    pub fn take_if(&mut self, matches: impl Fn(&str) -> bool) -> Vec<Parameter<String>> {
        self.parameters.extract_if(.., |parameter| matches(&parameter.name)).collect()
    }

    /// Removes and returns every parameter with one of these names, in order.
    pub fn take_all(&mut self, names: &[&'static str]) -> UrlResult<Vec<Parameter>> {
        let mut taken = Vec::new();
        for found in self.take_if(|name| names.contains(&name)) {
            if found.is_malformed {
                return Err("invalid percent-encoding; write a literal `%` as `%25`".into());
            }
            if !is_password(&found.name) && has_password_parameter(&found.value) {
                let advice = if self.is_key_value { KEY_VALUE_SYNTAX } else { URL_SYNTAX };
                return Err(misplaced_password(&format!("`{}`", found.name), advice));
            }
            let name = names.iter().find(|name| **name == found.name);
            taken.extend(name.map(|&name| Parameter {
                name,
                value: found.value,
                source: found.source,
                is_malformed: false,
                follows_password: found.follows_password,
            }));
        }
        Ok(taken)
    }

    /// Takes a parameter with a custom parser. If it is repeated, the last value applies.
    pub fn take_with<T>(
        &mut self,
        names: &[&'static str],
        parse: impl Fn(&Parameter) -> UrlResult<T>,
    ) -> UrlResult<Option<T>> {
        let mut last_value = None;
        for parameter in self.take_all(names)? {
            last_value = Some(parse(&parameter)?);
        }
        Ok(last_value)
    }

    /// Takes a parameter. If it is repeated, the last value applies.
    pub fn take<T: FromParameter>(&mut self, name: &'static str) -> UrlResult<Option<T>> {
        self.take_with(&[name], T::parse)
    }

    /// Takes a parameter, and overwrites `setting` if it is present.
    pub fn set<T: FromParameter>(&mut self, name: &'static str, setting: &mut T) -> UrlResult {
        if let Some(value) = self.take(name)? {
            *setting = value;
        }
        Ok(())
    }

    /// Takes `max_ttl`, which every store also accepts in seconds.
    pub fn take_max_ttl(&mut self) -> UrlResult<Option<Duration>> {
        self.take_with(&["max_ttl", "max_ttl_seconds"], Duration::parse)
    }

    /// Takes `tls_strict`, which has no effect. Many URLs have it, because 0.1.7 needs it.
    pub fn skip_tls_strict(&mut self) -> UrlResult {
        self.take::<bool>("tls_strict").map(drop)
    }

    /// Fails if a parameter is left that isn't in one of the `ignored` lists. `store` is the
    /// store's section in the manual's list of parameters.
    pub fn finish(&self, ignored: &[&[&str]], store: &str) -> UrlResult {
        let ignored = ignored.concat();
        match self.parameters.iter().find(|parameter| !ignored.contains(&parameter.name.as_str())) {
            None => Ok(()),
            Some(unknown) if unknown.follows_password => {
                let advice = if self.is_key_value {
                    "quote the password"
                } else {
                    "write `&` in a password as `%26`"
                };
                Err(UrlError::Other(format!("unknown parameter after the password; {advice}")))
            }
            Some(unknown) => Err(UrlError::Other(format!(
                "unknown parameter `{}`; see docs/url-parameters.md#{store} for the supported ones",
                quoted_parameter(&unknown.name)
            ))),
        }
    }
}

impl Parameter {
    /// Returns the value before decoding.
    pub fn encoded(&self) -> &str {
        let (_, value) = self.source.split_once('=').unwrap_or_default();
        value
    }

    /// Returns the meaning of the word that the value equals.
    pub fn one_of<T: Copy>(&self, words: &[(&str, T)]) -> UrlResult<T> {
        if let Some((_, meaning)) = words.iter().find(|(word, _)| *word == self.value) {
            return Ok(*meaning);
        }
        let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
        Err(self.expected(&format!("one of `{}`", words.join("`, `"))))
    }

    /// Returns the error for an invalid value.
    pub fn expected(&self, what: &str) -> UrlError {
        let shown =
            if self.follows_password { "***".to_owned() } else { quoted_parameter(&self.value) };
        UrlError::Value(self.name, shown, format!("expected {what}"))
    }
}

/// A type that a parameter can have.
pub trait FromParameter: Sized {
    /// Parses the parameter's value.
    fn parse(parameter: &Parameter) -> UrlResult<Self>;
}

impl FromParameter for String {
    fn parse(parameter: &Parameter) -> UrlResult<Self> {
        Ok(parameter.value.clone())
    }
}

impl FromParameter for PathBuf {
    fn parse(parameter: &Parameter) -> UrlResult<Self> {
        Ok(Self::from(&parameter.value))
    }
}

impl FromParameter for bool {
    fn parse(parameter: &Parameter) -> UrlResult<Self> {
        match parameter.value.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(parameter.expected("`true` or `false`")),
        }
    }
}

/// A duration needs a unit, unless the parameter's name includes it. `connect_timeout` can have either
/// form, because libpq defines it in seconds.
impl FromParameter for Duration {
    fn parse(parameter: &Parameter) -> UrlResult<Self> {
        let seconds = u64::parse(parameter).map(Self::from_secs);
        let name = parameter.name;
        let is_libpq_seconds = name == "connect_timeout" && seconds.is_ok();
        if name.ends_with("_seconds") || is_libpq_seconds {
            return seconds;
        }
        parse_duration(&parameter.value)
            .ok_or_else(|| parameter.expected("a duration such as `500ms`, `30s` or `72h`"))
    }
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl FromParameter for $integer {
            fn parse(parameter: &Parameter) -> UrlResult<Self> {
                parameter.value.parse().map_err(|_| parameter.expected("a non-negative integer"))
            }
        }
    )*};
}

integers!(u32, u64, usize);

/// Fails if a mistyped separator has made a password part of `text`, as in the database name
/// `app&password=…`. Errors and the server's log would show it. `what` names the setting.
pub fn reject_password_in(what: &str, text: &str) -> UrlResult {
    if has_password_parameter(text) {
        return Err(misplaced_password(what, URL_SYNTAX));
    }
    Ok(())
}

fn misplaced_password(what: &str, advice: &str) -> UrlError {
    UrlError::Other(format!("{what} contains a password parameter; {advice}"))
}

fn has_password_parameter(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let is_separator = |letter: char| letter.is_whitespace() || "?&;,".contains(letter);
    text.match_indices('=').any(|(index, _)| {
        let before = text[..index].trim_end();
        match before.rsplit_once(is_separator) {
            // A dotted name is an application's own variable in Postgres's `options`.
            Some((_, name)) => {
                !name.contains('.') && (is_password(name) || matches!(name, "passwd" | "pwd"))
            }
            // In `options= password=…`, the empty value swallows the next parameter.
            None => matches!(before, "password" | "sslpassword"),
        }
    })
}

fn is_password(name: &str) -> bool {
    name == "pass" || name.ends_with("password")
}

/// Percent-decodes `text`, or returns it unchanged if it has an invalid escape, as passwords often do.
pub fn leniently_decoded(text: &str) -> String {
    percent_decoded(text).unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_the_last_one_applies() -> UrlResult {
        let mut query = Query::parse("a=0&&%61=Tru%65&max_ttl=1m&b=x+%26&max_ttl_seconds=5&c=%");
        assert_eq!(query.take("a")?, Some(true));
        assert_eq!(query.take_max_ttl()?, Some(Duration::from_secs(5)));
        assert_eq!(query.join("&"), "b=x+%26&c=%");
        assert_eq!(query.take("b")?, Some("x+&".to_owned()));
        query.finish(&[&["c"]], "")?;
        assert!(query.finish(&[], "").is_err());
        assert!(query.take::<String>("c").is_err());
        assert_eq!(Query::parse("c=%").lenient().take("c")?, Some("%".to_owned()));
        assert!(Query::parse("a=maybe&a=true").take::<bool>("a").is_err());
        Ok(())
    }

    #[test]
    fn only_a_password_parameter_is_rejected_inside_another_value() {
        for text in ["a;password=1", "a?PWD=1", "a pass = 1", "a,sentinel_password=1"] {
            assert!(
                Query::parse(&format!("user={text}")).take::<String>("user").is_err(),
                "{text}"
            );
            assert!(Query::parse(&format!("password={text}")).take::<String>("password").is_ok());
        }
        for text in [
            "passwords",
            "CN=app,OU=auth",
            "bypass=1",
            "/run/password/a=b",
            "etl-pass=2",
            "pass=2",
            "db_password=1",
            "-c app.password=1",
        ] {
            assert!(reject_password_in("it", text).is_ok(), "{text}");
        }
    }

    #[test]
    fn errors_never_show_part_of_a_password() {
        for text in [
            "password=SECRET%",
            "password=a&SECRET",
            "password=a&flag=SECRET",
            "password=a&flag=true&SECRET=1",
            "flag=true;password=SECRET",
            "password%3DSECRET",
            r#"flag={"passphrase":"SECRET"}"#,
        ] {
            let mut query = Query::parse(text);
            let outcome = query.take::<String>("password").and(query.take::<bool>("flag"));
            let error = outcome.and(query.finish(&[], "")).unwrap_err();
            assert!(!format!("{error:?}").contains("SECRET"), "{error}");
        }
    }
}
