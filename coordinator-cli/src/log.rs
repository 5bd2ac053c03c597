//! Messages on the standard error, one line each.

use std::fmt::{self, Write as _};
use std::io::{Write as _, stderr};

use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

/// Shows the events that `COORDINATOR_LOG` selects, or else those that `default` does.
pub(crate) fn start(default: &str) {
    let filter = EnvFilter::try_from_env("COORDINATOR_LOG").unwrap_or_else(|_| default.into());
    tracing_subscriber::registry()
        .with(filter)
        .with(Lines)
        .init();
}

/// Writes a message. Control characters are escaped, because it may hold names that others chose.
pub(crate) fn say(text: &str) {
    let mut line = String::from("coordinator: ");
    for letter in text.chars() {
        if letter.is_control() {
            line.extend(letter.escape_default());
        } else {
            line.push(letter);
        }
    }
    line.push('\n');
    stderr().write_all(line.as_bytes()).ok();
}

struct Lines;

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut text, mut fields) = (String::new(), Vec::new());
        event.record(
            &mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
                "message" => text = format!("{value:?}"),
                name => fields.push(format!("{name}: {value:?}")),
            },
        );
        if !fields.is_empty() {
            write!(text, " ({})", fields.join(", ")).ok();
        }
        say(&text);
    }
}
