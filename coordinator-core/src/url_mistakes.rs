//! Explains why a setting isn't a store URL, without quoting it.
//!
//! Such a setting can have a password anywhere. Errors therefore carry a fixed *mask* in its place,
//! such as `${***}`, which only identifies the mistake.

use crate::urls::only_scheme;

struct Mistake {
    mask: &'static str,
    matches: fn(&str) -> bool,
    explanation: &'static str,
}

/// The first match applies.
const MISTAKES: [Mistake; 10] = [
    Mistake {
        mask: "",
        matches: |text| matches!(text.trim(), "" | "undefined" | "null" | "None"),
        explanation: "it is empty or unset, so check the variable that it comes from",
    },
    Mistake {
        mask: " ***",
        matches: |text| text.starts_with(is_invisible),
        explanation: "it starts with a space or an invisible character, which you need to remove",
    },
    Mistake {
        mask: "\"***\"",
        matches: |text| text.starts_with(['"', '\'', '`', '“', '‘']),
        explanation: "it starts with a quotation mark, so remove the quotes, which some env files \
                      keep as part of the value",
    },
    Mistake {
        mask: "${***}",
        matches: |text| text.starts_with(['$', '%']) || text.starts_with("{{"),
        explanation: "it is an unexpanded variable, so pass the variable's value instead",
    },
    Mistake {
        mask: "{***}",
        matches: |text| text.starts_with('{'),
        explanation: "it looks like JSON, so build a URL from its fields",
    },
    Mistake {
        mask: "jdbc:***",
        matches: |text| text.starts_with("jdbc:"),
        explanation: "it is a JDBC URL, so remove the `jdbc:` prefix",
    },
    Mistake {
        mask: "***;***",
        matches: |text| {
            assigned_value(text).is_some_and(|value| value.contains(';') && !value.contains("://"))
        },
        explanation: "it is a semicolon-separated connection string, so rewrite it as a URL",
    },
    Mistake {
        mask: "***=***",
        matches: |text| assigned_value(text).is_some_and(|value| value.contains(':')),
        explanation: "it starts with a variable's name, so remove everything up to and including \
                      the first `=`",
    },
    Mistake {
        mask: "file:***",
        matches: |text| text.starts_with("file:"),
        explanation: "it is a `file:` URL, so replace that scheme with `sqlite:`",
    },
    Mistake {
        mask: "./***",
        matches: is_database_path,
        explanation: "it looks like a file path, so put `sqlite:` before it to use SQLite",
    },
];

/// The mask of any other setting that has no scheme.
const NO_SCHEME: &str = "***";

/// Returns what an error may keep of a setting that no store accepts: its scheme, or a mask.
pub fn masked_url(setting: &str) -> String {
    find(setting).map_or_else(|| only_scheme(setting), |mistake| mistake.mask.to_owned())
}

/// Explains a result of [`masked_url`], in words that can directly follow "invalid URL".
pub fn explain_masked_url(masked: &str) -> String {
    match MISTAKES.iter().find(|mistake| mistake.mask == masked) {
        Some(mistake) => format!(": {}", mistake.explanation),
        None if masked == NO_SCHEME => ": it doesn't start with a supported scheme".to_owned(),
        None => format!(" `{masked}`"),
    }
}

/// Explains a setting that a store's parser has rejected, if it has a common mistake.
pub fn url_mistake(setting: &str) -> Option<&'static str> {
    find(setting).map(|mistake| mistake.explanation)
}

/// Explains a URL that failed to parse, if it ends with whitespace. Some such URLs are valid.
pub fn trailing_whitespace(url: &str) -> Option<&'static str> {
    url.ends_with(is_invisible)
        .then_some("it ends with a space or an invisible character, which you need to remove")
}

fn find(setting: &str) -> Option<&'static Mistake> {
    MISTAKES.iter().find(|mistake| (mistake.matches)(setting))
}

/// Includes a byte order mark and a zero-width space, which come from editors and web pages.
fn is_invisible(letter: char) -> bool {
    letter.is_whitespace() || letter.is_control() || matches!(letter, '\u{feff}' | '\u{200b}')
}

/// Returns the value in `NAME=value` or `export NAME=value`.
fn assigned_value(text: &str) -> Option<&str> {
    let (name, value) = text.split_once('=')?;
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_ ".contains(letter);
    name.chars().all(is_allowed).then_some(value)
}

/// Any other path is more likely to be a socket, or a file that contains the URL.
fn is_database_path(text: &str) -> bool {
    let path = text.split('?').next().unwrap_or_default();
    let has_drive = path.get(1..3) == Some(":\\");
    let has_extension = [".db", ".sqlite", ".sqlite3"].iter().any(|end| path.ends_with(end));
    has_extension && (has_drive || !path.contains([':', '@']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_is_explained_without_quoting_the_setting() {
        for (setting, words) in [
            ("", "empty"),
            ("undefined", "unset"),
            (" postgres://app:s3cret@db/app", "a space"),
            ("\u{feff}redis://:s3cret@db", "invisible"),
            ("\"postgres://app:s3cret@db/app\"", "quotes"),
            ("'host=db password=s3cret'", "quotes"),
            ("${s3cret}", "unexpanded"),
            ("$(s3cret)", "unexpanded"),
            ("%s3cret%", "unexpanded"),
            ("{{ s3cret }}", "unexpanded"),
            (r#"{"password":"s3cret"}"#, "JSON"),
            ("jdbc:postgresql://db/app?password=s3cret", "`jdbc:` prefix"),
            ("Host=db;Password=s3cret", "semicolon"),
            ("export URL=postgres://app:s3cret@db/app", "variable's name"),
            ("file:s3cret.db", "replace that scheme"),
            ("s3cret.db?max_ttl=1m", "file path"),
            ("/var/lib/s3cret.sqlite", "file path"),
            ("/run/secrets/s3cret", "supported scheme"),
            (r"C:\s3cret\fleet.db", "file path"),
            ("app:s3cret@db/app.db", "supported scheme"),
            ("s3cret", "supported scheme"),
            ("oracle://app:s3cret@db/app.db", "`oracle://***`"),
        ] {
            let masked = masked_url(setting);
            let text = explain_masked_url(&masked);
            assert!(text.contains(words), "{setting}: {text}");
            assert!(!masked.contains("s3cret") && !text.contains("s3cret"), "{masked} {text}");
        }
    }
}
