//! Single-line logging to stderr.

mod format;
mod json;

use std::ffi::OsString;
use std::fmt::{self, Write as _};
use std::io::{Write as _, stderr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use coordinator_core::without_passwords;
use tracing::field::Field;
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::registry::{LookupSpan, Scope};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

use self::format::Format;
pub(crate) use self::format::LogOptions;
#[cfg(unix)]
pub(crate) use self::format::format_variable;
use self::json::Fields;
pub(crate) use self::json::escaped_json;

/// Errors truncate long values to at most this many characters.
const MAX_QUOTED_CHARS: usize = 64;
/// Lines beyond this limit are dropped. It allows for hundreds of runs that start together.
const MAX_QUEUED_LINES: usize = 4096;
/// How much of each second callers may spend waiting for stderr.
const MAX_WAIT: Duration = Duration::from_millis(250);

static UNWRITTEN_LINES: AtomicUsize = AtomicUsize::new(0);

/// Starts logging with the filter in `COORDINATOR_LOG`, falling back to `default`.
pub(crate) fn start(default: &str) {
    // Treat an empty variable as unset because an empty filter would also hide warnings.
    let filter = std::env::var("COORDINATOR_LOG")
        .ok()
        .filter(|text| !text.is_empty())
        .and_then(|text| EnvFilter::try_new(text).ok())
        .unwrap_or_else(|| default.into());
    tracing_subscriber::registry().with(filter).with(Lines::start()).init();
}

/// Waits up to a second for queued lines to be written. Call this before exiting.
pub(crate) fn flush() {
    let deadline = Instant::now() + Duration::from_secs(1);
    while UNWRITTEN_LINES.load(Ordering::SeqCst) > 0 && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Returns a span that adds a schedule's name to JSON messages, even with `--quiet`.
#[cfg(unix)]
pub(crate) fn schedule_span(schedule: &str) -> tracing::Span {
    tracing::error_span!("job", schedule)
}

/// Prints a warning with [`print_at`].
pub(crate) fn print_line(text: &str) {
    print_at(Level::WARN, text);
}

/// Writes a redacted, escaped message to stderr, regardless of the log filter.
pub(crate) fn print_at(level: Level, text: &str) {
    let line = match Format::current() {
        Format::Text => text_line(text),
        Format::Json => {
            let mut fields = Fields::default();
            fields.insert("message", text);
            fields.into_line(level, "coordinator")
        }
    };
    stderr().write_all(line.as_bytes()).ok();
}

fn text_line(text: &str) -> String {
    format!("coordinator: {}\n", abridged(escaped(&without_secrets(text))))
}

/// Redacts passwords from any command-line arguments quoted in `text`, in case a URL was passed
/// where a name was expected.
pub(crate) fn without_secrets(text: &str) -> String {
    let urls = std::env::args_os()
        .flat_map(OsString::into_string)
        .filter(|argument| argument.contains("://") || argument.contains("password="));
    let mut text = text.to_owned();
    for url in urls {
        // Also match just the credentials, since the URL's path may have been parsed as a shard
        // number.
        let login = url.rfind('@').map_or(&*url, |end| &url[..=end]);
        let redacted = without_passwords(&url);
        text = text.replace(&url, &redacted).replace(login, &without_passwords(login));

        // Errors truncate long names, possibly in the middle of the password.
        for (end, _) in url.char_indices().take(MAX_QUOTED_CHARS + 1).skip(1) {
            let start = &url[..end];
            if !redacted.starts_with(start) {
                text = text.replace(&format!("{start}…"), &redacted);
            }
        }
    }
    text
}

/// Removes the middle of a huge message, preserving the failure at the start and the advice at the
/// end. Other libraries and the store may quote input in full.
pub(crate) fn abridged(text: String) -> String {
    const MAX_BYTES: usize = 4096;
    const KEPT_BYTES: usize = 300;

    if text.len() <= MAX_BYTES {
        return text;
    }
    let start = &text[..text.floor_char_boundary(KEPT_BYTES)];
    let end = &text[text.ceil_char_boundary(text.len() - KEPT_BYTES)..];
    let omitted = text.len() - start.len() - end.len();
    format!("{start}… ({omitted} bytes omitted) …{end}")
}

/// Escapes control characters, since the text may contain untrusted names.
pub(crate) fn escaped(text: &str) -> String {
    let mut line = String::new();
    for character in text.chars() {
        if character.is_control() {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}

/// Writes log lines on a separate thread, so a full pipe can't block renewals or signal handling.
struct Lines {
    queue: SyncSender<QueuedLine>,
    wait_budget: Mutex<WaitBudget>,
}

struct QueuedLine {
    text: String,
    /// Dropping this tells the caller that the line has been written.
    _written: Sender<()>,
}

/// How long callers have waited for stderr in the current second.
struct WaitBudget {
    since: Instant,
    spent: Duration,
}

impl Lines {
    fn start() -> Self {
        let (queue, lines) = sync_channel::<QueuedLine>(MAX_QUEUED_LINES);
        let wait_budget = Mutex::new(WaitBudget { since: Instant::now(), spent: Duration::ZERO });
        std::thread::spawn(move || {
            for line in lines {
                stderr().write_all(line.text.as_bytes()).ok();
                UNWRITTEN_LINES.fetch_sub(1, Ordering::SeqCst);
            }
        });
        Self { queue, wait_budget }
    }

    /// Queues a line and waits briefly, so that the line normally appears before the program prints
    /// anything else.
    fn write(&self, line: String) {
        let is_stuck = UNWRITTEN_LINES.fetch_add(1, Ordering::SeqCst) > 0;
        let (written, wait) = channel();
        if self.queue.try_send(QueuedLine { text: line, _written: written }).is_err() {
            UNWRITTEN_LINES.fetch_sub(1, Ordering::SeqCst);
        } else if !is_stuck {
            let mut budget = self.wait_budget.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Instant::now();
            if now - budget.since > Duration::from_secs(1) {
                budget.since = now;
                budget.spent = Duration::ZERO;
            }
            wait.recv_timeout(MAX_WAIT.saturating_sub(budget.spent)).ok();
            budget.spent += now.elapsed();
        }
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Lines {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if let (Format::Json, Some(span)) = (Format::current(), context.span(id)) {
            let mut fields = Fields::default();
            attributes.record(&mut fields);
            span.extensions_mut().insert(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if Format::current() == Format::Text {
            self.write(text_line(&text_of(event)));
            return;
        }
        let mut fields = Fields::default();
        for span in context.event_scope(event).into_iter().flat_map(Scope::from_root) {
            if let Some(inherited) = span.extensions().get() {
                fields.inherit(inherited);
            }
        }
        event.record(&mut fields);
        let metadata = event.metadata();
        self.write(fields.into_line(*metadata.level(), metadata.target()));
    }
}

fn text_of(event: &Event<'_>) -> String {
    let mut text = String::new();
    let mut fields = Vec::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
        "message" => text = format!("{value:?}"),
        name => fields.push(format!("{name}: {value:?}")),
    });
    if !fields.is_empty() {
        write!(text, " ({})", fields.join(", ")).ok();
    }
    text
}
