//! Parses and validates the input file of commits.

mod table;

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::Context;

use table::{Field, TableError};

/// The required columns.
const COLUMNS: [&str; 5] = ["seq", "author", "files", "insertions", "deletions"];

/// The maximum length of an author name.
const MAX_AUTHOR_BYTES: usize = 100;

/// Per-commit counts are limited to 32 bits so that the 64-bit totals can't overflow.
const COUNT: RangeInclusive<u64> = 0..=u32::MAX as u64;

/// One commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) seq: u64,
    pub(crate) author: String,
    pub(crate) files: u64,
    pub(crate) insertions: u64,
    pub(crate) deletions: u64,
}

/// An invalid input file.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    Table(#[from] TableError),
    #[error("line {line}, column `{column}`: found `{found}`, expected {allowed}")]
    Field { line: u64, column: &'static str, found: String, allowed: String },
    #[error(
        "found no commits; expected the header `{}` followed by one line per commit",
        COLUMNS.join(",")
    )]
    Empty,
}

/// Reads all commits from a file, sorted by sequence number.
pub(crate) fn read(file: &Path) -> anyhow::Result<Vec<Event>> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    parse(&bytes).with_context(|| format!("invalid input file {}", file.display()))
}

fn parse(bytes: &[u8]) -> Result<Vec<Event>, InputError> {
    let mut events = BTreeMap::new();
    for [seq, author, files, insertions, deletions] in table::read(bytes, COLUMNS)? {
        let event = Event {
            seq: number(&seq, 1..=u64::MAX)?,
            files: number(&files, COUNT)?,
            insertions: number(&insertions, COUNT)?,
            deletions: number(&deletions, COUNT)?,
            author: name(author)?,
        };
        if events.insert(event.seq, event).is_some() {
            return Err(invalid(&seq, "a unique number"));
        }
    }
    if events.is_empty() {
        return Err(InputError::Empty);
    }
    Ok(events.into_values().collect())
}

fn number(field: &Field, allowed: RangeInclusive<u64>) -> Result<u64, InputError> {
    match field.value.parse() {
        Ok(number) if allowed.contains(&number) => Ok(number),
        Ok(_) | Err(_) => {
            let (min, max) = allowed.into_inner();
            Err(invalid(field, format!("an integer from {min} to {max} (digits only)")))
        }
    }
}

fn name(field: Field) -> Result<String, InputError> {
    let name = &field.value;
    if name.contains(char::REPLACEMENT_CHARACTER) {
        return Err(invalid(&field, "valid Unicode; save the file as UTF-8"));
    }
    if name.is_empty() || name.len() > MAX_AUTHOR_BYTES || name.contains(char::is_control) {
        let allowed = format!("a name of 1 to {MAX_AUTHOR_BYTES} bytes without control characters");
        return Err(invalid(&field, allowed));
    }
    Ok(field.value)
}

fn invalid(field: &Field, allowed: impl Into<String>) -> InputError {
    InputError::Field {
        line: field.line,
        column: field.column,
        found: table::excerpt(&field.value),
        allowed: allowed.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "seq,author,files,insertions,deletions\n7,Zoë,3,205,1\n8,dev-2,1,0,4\n";

    fn event(seq: u64, author: &str, [files, insertions, deletions]: [u64; 3]) -> Event {
        Event { seq, author: author.into(), files, insertions, deletions }
    }

    /// Returns the expected result for every encoding of [`TABLE`].
    fn commits() -> Vec<Event> {
        vec![event(7, "Zoë", [3, 205, 1]), event(8, "dev-2", [1, 0, 4])]
    }

    fn error(bytes: impl AsRef<[u8]>) -> String {
        parse(bytes.as_ref()).unwrap_err().to_string()
    }

    /// Returns the error for a table with these rows below its header.
    fn row_error(rows: &str) -> String {
        error(format!("seq,author,files,insertions,deletions\n{rows}"))
    }

    #[test]
    fn the_bundled_input_is_complete() {
        let events = read(Path::new(crate::options::DEFAULT_INPUT)).unwrap();
        let authors: std::collections::BTreeSet<_> = events.iter().map(|e| &e.author).collect();
        assert_eq!((events.len(), authors.len()), (9_208, 506));
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = read(Path::new("no/such.csv")).unwrap_err().to_string();
        assert_eq!(error, "cannot read no/such.csv");
    }

    #[test]
    fn accepts_common_csv_dialects() {
        for text in [
            TABLE.to_owned(),
            TABLE.replace(',', ";"),
            TABLE.replace(',', "\t"),
            TABLE.replace(',', " , "),
            TABLE.replace("Zoë", "\"Zoë\"").replace("205", "\"205\""),
            TABLE.replace("Zoë", " \"Zoë\" "),
            TABLE.replace('\n', "\r\n"),
            TABLE.replace('\n', "\r"),
            TABLE.replace('\n', "\n\n  \n,,,,\n"),
            TABLE.replace('\n', ",\n"),
            TABLE.trim_end().to_owned(),
            TABLE.replace("seq,author", "SEQ,Author"),
            format!("sep=,\nCommits of May,,,,\n\n{TABLE}"),
        ] {
            assert_eq!(parse(text.as_bytes()).unwrap(), commits(), "{text}");
        }
    }

    #[test]
    fn accepts_utf_8_and_utf_16_with_or_without_a_bom() {
        for text in [TABLE.to_owned(), format!("\u{feff}{TABLE}")] {
            let units = || text.encode_utf16();
            let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), &little, &big] {
                assert_eq!(parse(bytes).unwrap(), commits(), "{bytes:?}");
            }
        }
    }

    #[test]
    fn utf_16_that_ends_in_half_a_character_is_rejected() {
        let units = TABLE.trim_end().encode_utf16();
        let bytes: Vec<u8> = units.flat_map(u16::to_le_bytes).chain(*b"2").collect();
        let error = error(bytes);
        assert!(error.contains("found `4\u{fffd}`"), "{error}");
    }

    #[test]
    fn finds_columns_by_name_and_ignores_extra_ones() {
        let text = "note;deletions;Files;author;insertions;seq\n\
                    \"two\n\nlines; and a \"\"quote\"\"\";1;3;Zoë;205;7\n\
                    5\" wide, with, many, more, commas, than, columns;4;1;dev-2;0;8\n";
        assert_eq!(parse(text.as_bytes()).unwrap(), commits());
    }

    #[test]
    fn sorts_commits_by_sequence_number() {
        let text = "seq,author,files,insertions,deletions\n8,dev-2,1,0,4\n7,Zoë,3,205,1\n";
        assert_eq!(parse(text.as_bytes()).unwrap(), commits());
    }

    #[test]
    fn errors_include_the_line_column_and_expected_format() {
        let count = "an integer from 0 to 4294967295 (digits only)";
        let author = "a name of 1 to 100 bytes without control characters";
        for (rows, line, column, found, allowed) in [
            ("1,a,1,1,1\n\n2,a,1,many,1\n", 4, "insertions", "many", count),
            ("1,a,1,1,1\r\n2,a,1.000,1,1\r\n", 3, "files", "1.000", count),
            ("1,a,\"1,000\",1,1\n", 2, "files", "1,000", count),
            ("1,a,1,1,4294967296\n", 2, "deletions", "4294967296", count),
            ("1,a,1,1,\n", 2, "deletions", "", count),
            ("1,,1,1,1\n", 2, "author", "", author),
            ("1,\"a\nb\",1,1,1\n", 2, "author", "a b", author),
            ("4,a,1,1,1\n4,a,1,1,1\n", 3, "seq", "4", "a unique number"),
        ] {
            let expected =
                format!("line {line}, column `{column}`: found `{found}`, expected {allowed}");
            assert_eq!(row_error(rows), expected);
        }
    }

    #[test]
    fn rejects_legacy_encodings() {
        let latin_1 = |char| u8::try_from(char).unwrap();
        let bytes: Vec<u8> = TABLE.chars().map(latin_1).collect();
        assert_eq!(
            error(bytes),
            "line 2, column `author`: found `Zo\u{fffd}`, expected valid Unicode; save the \
             file as UTF-8"
        );
    }

    #[test]
    fn rejects_rows_with_the_wrong_number_of_values() {
        for (row, count) in [("1,a,1,1", 4), ("1,a, jr,1,1,1", 6), ("1, \"a, jr\",1,1,1", 6)] {
            let error = row_error(row);
            let start = format!("line 2: expected 5 values, found {count} in `1,");
            assert!(error.starts_with(&start), "{error}");
        }
    }

    #[test]
    fn rejects_unclosed_quotes() {
        for end in ["2,a,1,1,1,b\n", "2,a,1,1,1,\"b\"\n"] {
            let text = format!("seq,author,files,insertions,deletions,note\n1,a,1,1,1,\"b\n{end}");
            let error = error(text);
            assert!(error.starts_with("line 2: unclosed quote in `1,a,1,1,1,\"b"), "{error}");
        }
    }

    #[test]
    fn reports_missing_and_duplicate_columns() {
        for header in [
            "seq,author,insertions,deletions",
            "seq,author,files,Files,insertions,deletions",
            "seq|author|files|insertions|deletions",
            "PK\u{3}\u{4}",
        ] {
            let error = error(format!("\n{header}\n"));
            let found = header.replace(char::is_control, " ");
            let start = format!("line 2: header `{found}` must have exactly one column named");
            assert!(error.starts_with(&start), "{error}");
        }
    }

    #[test]
    fn rejects_a_file_without_commits() {
        for error in [error(""), row_error("")] {
            assert!(error.starts_with("found no commits"), "{error}");
        }
    }
}
