//! The properties of the request parsers, for `cargo xtask fuzz`.

use serde_json::Value;

use crate::protocol::Call;
use crate::settings::parse;
use crate::{Bridge, Error};

const PASSWORD: &str = "_7391_";
/// An error quotes at most a few excerpts of the request.
const MAX_MESSAGE_BYTES: usize = 4_096;

/// Panics if a request violates a property. Returns `None` if it is invalid. Nothing is executed.
pub fn check(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    let is_valid = validate(text).is_empty();
    if let Ok(mut request) = serde_json::from_str::<Value>(text) {
        // Whitespace, escapes and the order of fields make no difference.
        let canonical = request.to_string();
        assert_eq!(validate(&canonical).is_empty(), is_valid, "{canonical}");
        if let Some(url) = request.pointer_mut("/connect/url")
            && !canonical.contains(PASSWORD)
        {
            *url = format!("postgres://me:{PASSWORD}@host/database").into();
            let errors = validate(&request.to_string()).concat();
            assert!(!errors.contains(PASSWORD), "{errors}");
        }
    }
    is_valid.then_some(())
}

/// Returns the errors, unless the request is a valid operation or a valid call.
fn validate(request: &str) -> Vec<String> {
    let results = [Bridge::check(request), parse::<Call>(request).map(drop)];
    // The array's `map` is eager, so an error is checked even if the other parser succeeds.
    let errors = results.map(|result| result.err().map(|error| check_error(&error)));
    errors.into_iter().collect::<Option<_>>().unwrap_or_default()
}

/// The host can read the error, which is short and says that the request was invalid.
fn check_error(error: &Error) -> String {
    let shown = error.to_string();
    let json: Value = serde_json::from_str(&shown).unwrap_or_default();
    assert_eq!(json["kind"], "invalid", "{shown}");
    assert!((1..=MAX_MESSAGE_BYTES).contains(&error.message.len()), "{shown}");
    shown
}
