//! Unique names for the objects that tests create on a shared server.

use std::env;
use std::process;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::SystemTime;

/// Maximum number of characters taken from the test name.
const MAX_NAME_CHARS: usize = 20;

/// Returns a unique name. It starts with the test name to make debugging on the server easier.
pub(crate) fn fresh_name() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let thread = thread::current();
    let test = thread.name().and_then(|name| name.rsplit("::").next());
    let test = test.map_or_else(program_name, str::to_owned);
    let age = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let created_at = age.map_or(0, |age| age.as_millis() % 0x1000_0000);
    let (process, count) = (process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
    format!("{}_{process}_{created_at:x}_{count}", sanitized(&test))
}

fn program_name() -> String {
    let program = env::current_exe().ok();
    let name = program.as_deref().and_then(|program| program.file_stem());
    name.map_or_else(|| "test".to_owned(), |name| name.to_string_lossy().into_owned())
}

/// Truncates `name` and replaces any characters that would need quoting.
fn sanitized(name: &str) -> String {
    let chars = name.chars().map(|c| match c {
        'a'..='z' | '0'..='9' => c,
        'A'..='Z' => c.to_ascii_lowercase(),
        _ => '_',
    });
    let mut sanitized = String::from("t_");
    sanitized.extend(chars.take(MAX_NAME_CHARS));
    sanitized
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_differ_and_need_no_quotes() {
        let (one, other) = (fresh_name(), fresh_name());
        assert_ne!(one, other);
        assert!(one.len() <= 48, "{one}");
        let sanitized = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '_');
        assert!(one.chars().all(sanitized), "{one}");
        assert!(one.starts_with("t_names_differ_and_nee"), "{one}");
    }
}
