//! The properties of every store's URL parser.
//!
//! An input is a URL, optionally followed by a NUL byte and a password. The check adds the password
//! to the URL in each way that a user might, with a marker at both ends, and then looks for that
//! marker in everything that could be printed.

use std::fmt::Write as _;

use coordinator_core::{BoxError, with_causes, without_passwords};

use crate::runner::test_mutations;
use crate::seeds;

/// Parses a URL without connecting. Returns the configuration's `Debug` output, and its password.
pub type Parser = fn(&str) -> Result<(String, Option<String>), BoxError>;

/// It has no letter case, so it survives a parser that normalizes its input.
const MARKER: &str = "_7391_";
const DELIMITERS: [char; 4] = ['@', '/', '?', '#'];
const PASSWORDS: [&str; 8] = ["", "a@b/c", "a@b?c", "a://b", "a&b c", ":1/?a=", "'\\%#", "]?a="];

/// Returns the URLs in the backends' tests, combined with awkward passwords.
pub fn seeds() -> Vec<Vec<u8>> {
    let pairs = seeds::urls().into_iter().zip(PASSWORDS.iter().cycle());
    pairs.map(|(url, password)| [&url[..], password.as_bytes()].join(&0)).collect()
}

/// Runs [`check`] on a fixed sequence of inputs.
pub fn test(parser: Parser) {
    test_mutations("the URL parser", &seeds(), |input| check(input, parser));
}

/// Panics if a password is shown or altered. Returns `None` if the parser rejects the input's URL.
pub fn check(input: &[u8], parser: Parser) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    let (url, password) = text.split_once('\0').unwrap_or((text, ""));
    let is_valid = parser(url).is_ok();
    // The URL could spell the marker with escapes, or with control characters that a parser drops.
    let spelled = url.replace(char::is_control, "").replace("%3", "");
    if !spelled.contains(MARKER.trim_matches('_')) {
        let password = format!("{MARKER}{password}{MARKER}");
        check_login(url, &password, parser);
        if is_valid {
            check_parameter(url, &password, parser);
        }
    }
    is_valid.then_some(())
}

/// Checks `scheme://me:PASSWORD@host`.
fn check_login(url: &str, password: &str, parser: Parser) {
    let Some((scheme, rest)) = split_scheme(url) else {
        return;
    };
    let location = rest.rsplit_once('@').map_or(rest, |(_, it)| it);
    let escaped = format!("{scheme}://me:{}@{location}", percent_encoded(password));
    if let Some(parsed) = assert_hidden(&escaped, parser, true)
        && !location.contains('?')
    {
        assert_eq!(parsed, password, "{escaped}");
    }
    // With unescaped delimiters, the text can be a valid URL that means something else.
    let is_unambiguous = !password.contains(DELIMITERS);
    let unescaped = format!("{scheme}://me:{password}@{location}");
    assert_hidden(&unescaped, parser, is_unambiguous);
}

/// Checks `?password=PASSWORD`, or `password='PASSWORD'` in a connection string.
fn check_parameter(url: &str, password: &str, parser: Parser) {
    if split_scheme(url).is_some() {
        let separator = if url.contains('?') { '&' } else { '?' };
        let start = format!("{url}{separator}password=");
        assert_hidden(&(start.clone() + &percent_encoded(password)), parser, true);
        // Nothing could distinguish `&name=value` in a password from the next parameter.
        assert_hidden(&(start + &password.replace('=', "")), parser, false);
    } else if !url.contains(':') {
        let quoted = password.replace('\\', r"\\").replace('\'', r"\'");
        let text = format!("password='{quoted}' {url}");
        let parsed = assert_hidden(&text, parser, true);
        if !url.contains("password") {
            assert_eq!(parsed.as_deref(), Some(password), "{text}");
        }
    }
}

/// Returns the parsed password, if the URL is valid and has one.
fn assert_hidden(url: &str, parser: Parser, includes_debug: bool) -> Option<String> {
    let (shown, password) = match parser(url) {
        Ok((debug, password)) if includes_debug => (debug, password),
        Ok((_, password)) => (String::new(), password),
        Err(error) => (format!("{} {error:?}", with_causes(&*error)), None),
    };
    for shown in [shown, without_passwords(url)] {
        assert!(!shown.contains(MARKER), "{url:?} is shown as {shown:?}");
    }
    password
}

fn split_scheme(url: &str) -> Option<(&str, &str)> {
    let is_scheme = |it: char| it.is_ascii_alphanumeric() || "+-_.".contains(it);
    url.split_once("://").filter(|(scheme, _)| scheme.chars().all(is_scheme))
}

fn percent_encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || byte == b'_' {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a string succeeds");
        }
    }
    encoded
}
