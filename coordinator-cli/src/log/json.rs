//! Formats messages as JSON.

use std::fmt::{self, Write as _};

use jiff::Timestamp;
use serde_json::{Map, Value};
use tracing::Level;
use tracing::field::{Field, Visit};

use super::{abridged, without_secrets};

/// The redacted fields of an event or a span. An event's message is one of them.
#[derive(Default)]
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    pub(super) fn insert(&mut self, name: &str, text: &str) {
        let text = abridged(without_secrets(text));
        self.0.insert(name.into(), text.into());
    }

    pub(super) fn inherit(&mut self, span: &Self) {
        self.0.extend(span.0.clone());
    }

    pub(super) fn into_line(mut self, level: Level, target: &str) -> String {
        self.0.extend([
            ("timestamp".into(), format!("{:.6}", Timestamp::now()).into()),
            ("level".into(), level.as_str().into()),
            ("target".into(), target.into()),
        ]);
        escaped_json(&Value::Object(self.0).to_string()) + "\n"
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.insert(field.name(), &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.insert(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().into(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().into(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().into(), value.into());
    }
}

/// Escapes DEL and the C1 control characters, which JSON allows but some terminals interpret.
pub(crate) fn escaped_json(json: &str) -> String {
    let mut line = String::new();
    for character in json.chars() {
        if character.is_control() {
            write!(line, "\\u{:04x}", u32::from(character)).ok();
        } else {
            line.push(character);
        }
    }
    line
}
