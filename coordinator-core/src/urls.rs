//! Helpers for parsing store URLs and redacting their passwords.

use crate::excerpt::excerpt;

/// The parameters whose values commonly contain `@`.
const TEXT_PARAMETERS: [&str; 7] = [
    "application_name",
    "dbname",
    "options",
    "password",
    "sentinel_password",
    "sentinel_user",
    "user",
];

/// Redacts all passwords in a URL so that it can appear in errors and logs.
///
/// Everything after a password parameter is omitted because it could be part of the password. Very
/// long results are truncated.
pub fn without_passwords(url: &str) -> String {
    let head = url.split('@').next().unwrap_or_default();
    let shown = match split_scheme(url) {
        Some((scheme, rest)) => format!("{scheme}://{}", redact_location(scheme, rest)),
        // A `key=value` string has no `user:password@` part, but a value may be a URL.
        None if head.contains('=') => redact_parameters(&cut_after(url, url.find("://"))),
        None => redact_location("", url),
    };
    excerpt(&shown).into_owned()
}

/// Describes a store setting that didn't parse, by its scheme alone.
///
/// Such a setting can have a password anywhere, so [`without_passwords`] isn't enough.
pub fn only_scheme(setting: &str) -> String {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "+-._".contains(letter);
    match setting.split_once("://") {
        Some((scheme, _)) if scheme.chars().all(is_allowed) => format!("{}://***", excerpt(scheme)),
        _ if setting.is_empty() => String::new(),
        _ => "***".to_owned(),
    }
}

/// Quotes a parameter's name or value that didn't parse, up to its first `=` or `:`.
///
/// After a mistyped separator, the text includes later parameters, and one may be a password.
pub fn quoted_parameter(text: &str) -> String {
    excerpt(&cut_after(text, text.find(['=', ':']))).into_owned()
}

/// Hides what follows a colon in `user`, wherever `text` quotes it, even if it is truncated.
///
/// A URL with `user%3Apassword` yields such a name. It can't be rejected, because it may be real.
pub fn mask_user_in(text: &str, user: &str) -> String {
    let Some(colon) = user.find(':') else {
        return text.to_owned();
    };
    let (name, secret) = user.split_at(colon + 1);
    let mut shown = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(name) {
        let matching = after.chars().zip(secret.chars()).take_while(|(a, b)| a == b);
        let length: usize = matching.map(|(letter, _)| letter.len_utf8()).sum();
        shown.extend([before, name, if length > 0 { "***" } else { "" }]);
        rest = &after[length..];
    }
    shown + rest
}

/// Hides everything after the ASCII character at `position`.
fn cut_after(text: &str, position: Option<usize>) -> String {
    position.map_or_else(|| text.to_owned(), |index| format!("{}***", &text[..=index]))
}

/// Redacts `rest`, the text after `://`.
fn redact_location(scheme: &str, rest: &str) -> String {
    let Some(login_end) = end_of_login(rest).or_else(|| end_of_ambiguous_login(rest)) else {
        return redact_parameters(rest);
    };
    // A password can contain both `@` and `/`, so any later `@` could be the end of the credentials.
    let last_at_sign = rest.rfind('@').unwrap_or(login_end);
    let query_start = rest.find('?').unwrap_or(login_end);
    let is_in_value = login_end < query_start
        && query_start < last_at_sign
        && rest[query_start..last_at_sign].contains('=');
    let may_be_parameter = is_in_value && rest[..last_at_sign].contains(':');
    if may_be_parameter || password_in(&rest[query_start.min(login_end)..last_at_sign]).is_some() {
        // The text on either side of that `@` could belong to a password, and may not be a host.
        redact_parameters(&redact_login(scheme, &rest[..login_end])) + "@***"
    } else {
        redact_login(scheme, &rest[..last_at_sign]) + &redact_parameters(&rest[last_at_sign..])
    }
}

/// Splits a URL at `://`. Returns `None` for a `key=value` string, whose password may contain that.
pub fn split_scheme(url: &str) -> Option<(&str, &str)> {
    url.split_once("://").filter(|(scheme, _)| !scheme.contains(['=', '@']))
}

/// Returns the reason to give for any invalid parameter if the URL's query could be the rest of an
/// unescaped password, in which case an error must not quote it.
pub fn unquotable_query(url: &str) -> Option<&'static str> {
    let (_, rest) = split_scheme(url)?;
    let (location, query) = rest.split_once('?')?;
    let login_end = location.rfind('@').or_else(|| end_of_login(rest));
    let has_password = login_end.is_some_and(|login_end| rest[..login_end].contains(':'))
        || has_invalid_port(rest);
    (has_password && query.contains('@')).then_some(
        "invalid parameter, which is not shown because it may be part of the password; encode `@` \
         as `%40` in passwords and parameters, and `?` as `%3F` in passwords",
    )
}

/// Returns whether a `:` in the host list isn't followed by a port, so it may start a password.
fn has_invalid_port(rest: &str) -> bool {
    let hosts = rest.split(['/', '?']).next().unwrap_or_default();
    hosts.split(',').any(|host| {
        let after_address = host
            .strip_prefix('[')
            .and_then(|bracketed| bracketed.split_once(']'))
            .map_or(host, |(_, after)| after);
        after_address.split_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err())
    })
}

fn redact_parameters(location: &str) -> String {
    cut_after(location, password_in(location))
}

/// Returns the position of the `@` that ends the credentials in `rest`, the text after `://`. This
/// works even if the password contains an unescaped `/` or `?`.
pub fn end_of_login(rest: &str) -> Option<usize> {
    let head = &rest[..rest.find(['/', '?']).unwrap_or(rest.len())];
    let is_port = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        text.ends_with(']') || is_number
    };
    match (head.rfind('@'), head.rsplit_once(':')) {
        (Some(end), _) => Some(end),
        (None, Some((_, password))) if !is_port(password) && !is_host_list(rest) => rest.find('@'),
        (None, _) => None,
    }
}

/// Returns whether `rest` has valid ports, and its first `@` is in a known parameter's value, as in
/// `a:5432,b/db?user=me@tenant`.
fn is_host_list(rest: &str) -> bool {
    let before = rest.split('@').next().unwrap_or_default();
    let parameter =
        before.split_once('?').and_then(|(_, query)| query.rsplit('&').next()?.split_once('='));
    !has_invalid_port(rest) && parameter.is_some_and(|(name, _)| TEXT_PARAMETERS.contains(&name))
}

/// Guesses where the credentials end if the password looks like a port followed by an unescaped `/`
/// or `?`. Use this only for redaction, because a database name can also contain `@`.
fn end_of_ambiguous_login(rest: &str) -> Option<usize> {
    let path = &rest[..rest.find('?').unwrap_or(rest.len())];
    match path.rfind('@') {
        None if has_stray_question_mark(rest) || has_invalid_port(rest) => rest.find('@'),
        end => end,
    }
}

/// Returns whether the password contains an unescaped `?`, which must be written as `%3F` because
/// it would start the query string.
pub fn has_stray_question_mark(url: &str) -> bool {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let Some((login, query)) = rest.split_once('?') else {
        return false;
    };
    let Some((before_at_sign, _)) = query.split_once('@') else {
        return false;
    };
    !login.contains(['/', '@']) && !before_at_sign.contains('=')
}

/// Percent-decodes `text`. Returns `None` if an escape is malformed or the result isn't valid
/// UTF-8.
pub fn percent_decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }
        let (digits, after) = rest.split_at_checked(2)?;
        let digits = std::str::from_utf8(digits).ok()?;
        // `from_str_radix` would accept a leading `+`.
        if digits.starts_with('+') {
            return None;
        }
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        rest = after;
    }
    String::from_utf8(bytes).ok()
}

fn redact_login(scheme: &str, login: &str) -> String {
    match login.replace("%3A", ":").replace("%3a", ":").split_once(':') {
        Some((user, _)) => format!("{user}:***"),
        // Older Redis versions have no user names, so a single value may be a password.
        None if !scheme.starts_with("postgres") => "***".to_owned(),
        None => login.to_owned(),
    }
}

/// Returns the position of the `=` in the first parameter whose name suggests a password.
fn password_in(text: &str) -> Option<usize> {
    let lower = text.to_ascii_lowercase();
    let is_password = |before: &str| {
        let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"_%".contains(letter);
        let name = before.trim_end().rsplit(is_separator).next();
        // A percent-encoded name could decode to any of these words, so treat `%` as a match too.
        let words = ["pass", "pwd", "auth", "secret", "%"];
        name.is_some_and(|name| words.iter().any(|word| name.contains(word)))
    };
    // Node's drivers take TLS options as JSON.
    let is_secret_json = |after: &str| {
        let is_json = after.starts_with("={") || after.starts_with("=%7b");
        is_json && (after.contains("pass") || after.contains("key"))
    };
    lower
        .match_indices('=')
        .map(|(index, _)| index)
        .find(|&index| is_password(&lower[..index]) || is_secret_json(&lower[index..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_redacted_in_every_url_form() {
        for (url, shown) in [
            ("postgres://me:secret@h/db", "postgres://me:***@h/db"),
            ("postgres://me:s@secret@h/db", "postgres://me:***@h/db"),
            ("postgres://me:s?secret@h/db", "postgres://me:***@h/db"),
            ("postgres://me%3Asecret@h/db", "postgres://me:***@h/db"),
            ("postgres://h/db?user=a&password=secret", "postgres://h/db?user=a&password=***"),
            ("postgres://h/db?PassWord=secret&sslmode=require", "postgres://h/db?PassWord=***"),
            ("host=h password='my s@cret' user=a", "host=h password=***"),
            (
                "redis-sentinel://h/main?sentinel_password=secret",
                "redis-sentinel://h/main?sentinel_password=***",
            ),
            ("host = h password = 'secret' user=a", "host = h password =***"),
            ("postgres://me:s?cr=et@h/db", "postgres://me:***@h/db"),
            ("postgres://me:a/b?c@h/db", "postgres://me:***@h/db"),
            ("postgres://me:s@ec/ret@h/db", "postgres://me:***@h/db"),
            ("postgres://me@org:se/cret@h", "postgres://me@org:***@h"),
            ("redis://:s@ec?ret@h", "redis://:***@h"),
            ("redis://:a@h?sentinel_password=s@cret", "redis://:***@***"),
            ("postgres://me:12/secret@h/db", "postgres://me:***@h/db"),
            ("redis://:12?secret@h", "redis://:***@h"),
            ("host=h password=se://cret", "host=h password=***"),
            ("postgres://me:se:1/?cr=et@h", "postgres://me:***@h"),
            ("redis://:se]?cr=et@h", "redis://:***@h"),
            ("postgres://h:?password=se@cret", "postgres://h:***@***"),
            ("redis://h?pass=se://c?ret@", "redis://h?pass=***@***"),
            ("postgres://me:12,ab?c=secret@h", "postgres://me:***@h"),
            ("postgres://me:secret@h/db?application_name=web@prod", "postgres://me:***@***"),
            ("redis://secret@h", "redis://***@h"),
            ("redis://h?pass=secret", "redis://h?pass=***"),
            ("postgres://h?pass%77ord=secret", "postgres://h?pass%77ord=***"),
            (r#"mysql://h?ssl={"passphrase":"s"}"#, "mysql://h?ssl=***"),
            ("mysql://h?ssl=%7B%22key%22:%22s%22%7D", "mysql://h?ssl=***"),
            ("redis://h?auth=secret", "redis://h?auth=***"),
            ("postgres://h/db?user=a&pwd=secret", "postgres://h/db?user=a&pwd=***"),
            ("me:secret@h:5432/db", "me:***@h:5432/db"),
            ("URL=postgres://me:secret@h/db", "URL=postgres:***"),
            ("host=h;user=a;password=s@cret", "host=h;user=a;password=***"),
        ] {
            assert_eq!(without_passwords(url), shown);
        }
    }

    #[test]
    fn urls_without_passwords_are_unchanged() {
        for url in [
            "postgres://me@compass/db?application_name=a@b",
            "redis://h:1/2?namespace=pass",
            "postgres://a:1,[::1]:2/db?user=me@tenant",
            "postgres://a:5432,b/db?user=me@tenant",
            "nonsense",
            "",
        ] {
            assert_eq!(without_passwords(url), url);
        }
    }

    #[test]
    fn only_a_well_formed_scheme_is_shown_of_a_setting_that_did_not_parse() {
        for (setting, shown) in [
            ("prisma+postgres://h/?api_key=secret", "prisma+postgres://***"),
            (r#"{"password":"secret","url":"redis://h"}"#, "***"),
            ("redis-cli -a secret -u redis://h", "***"),
            ("se:cret", "***"),
            ("", ""),
        ] {
            assert_eq!(only_scheme(setting), shown);
        }
    }

    #[test]
    fn a_question_mark_in_a_password_is_distinguished_from_a_query() {
        assert!(has_stray_question_mark("redis://:s?cret@h"));
        for valid in [
            "redis://h?client=fred",
            "postgres://h?user=me@tenant",
            "postgres://h/db?application_name=a@b",
            "redis://:s%3Fcret@h",
        ] {
            assert!(!has_stray_question_mark(valid), "{valid}");
        }
    }
}
