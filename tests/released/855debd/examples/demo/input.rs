//! The input: commits, read strictly from a table.

mod table;

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::Context;

use table::{Field, TableError};

/// The columns that are read.
const COLUMNS: [&str; 5] = ["seq", "author", "files", "insertions", "deletions"];

/// The longest author, in bytes.
const MAX_AUTHOR_BYTES: usize = 100;

/// Totals have 64 bits, so the counts of a single commit must stay far below that.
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

/// Why the input cannot be used. Says where, what was found, and what is allowed.
#[derive(Debug, thiserror::Error)]
enum InputError {
    #[error(transparent)]
    Table(#[from] TableError),
    #[error("line {line}, column `{column}`: found `{found}`, allowed is {allowed}")]
    Field {
        line: u64,
        column: &'static str,
        found: String,
        allowed: String,
    },
    #[error(
        "found no commits, needed is a line with the columns `{}` and one for each commit",
        COLUMNS.join(",")
    )]
    Empty,
}

/// Reads all commits of a file, in the order of their sequence numbers.
pub(crate) fn read(file: &Path) -> anyhow::Result<Vec<Event>> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    parse(&bytes).with_context(|| format!("cannot use {}", file.display()))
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
            return Err(refused(&seq, "a number that no line before has"));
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
            let (least, most) = allowed.into_inner();
            let allowed = format!("a whole number from {least} to {most}, in digits only");
            Err(refused(field, allowed))
        }
    }
}

fn name(field: Field) -> Result<String, InputError> {
    let name = &field.value;
    if name.contains(char::REPLACEMENT_CHARACTER) {
        return Err(refused(&field, "Unicode text: save the file as UTF-8"));
    }
    if name.is_empty() || name.len() > MAX_AUTHOR_BYTES || name.contains(char::is_control) {
        let allowed = format!("a name of 1 to {MAX_AUTHOR_BYTES} bytes without control characters");
        return Err(refused(&field, allowed));
    }
    Ok(field.value)
}

fn refused(field: &Field, allowed: impl Into<String>) -> InputError {
    InputError::Field {
        line: field.line,
        column: field.column,
        found: table::excerpt(&field.value),
        allowed: allowed.into(),
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::WINDOWS_1252;

    use super::*;

    const TABLE: &str = "seq,author,files,insertions,deletions\n7,Zoë,3,205,1\n8,dev-2,1,0,4\n";

    fn event(seq: u64, author: &str, [files, insertions, deletions]: [u64; 3]) -> Event {
        Event {
            seq,
            author: author.into(),
            files,
            insertions,
            deletions,
        }
    }

    /// The expected result for every encoding of [`TABLE`].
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
    fn the_input_of_the_demo_is_whole() {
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
    fn a_table_is_the_same_however_it_is_saved() {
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
    fn a_table_is_the_same_in_utf_8_and_utf_16_with_or_without_a_byte_order_mark() {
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
    fn columns_are_found_by_name_and_further_ones_are_ignored() {
        let text = "note;deletions;Files;author;insertions;seq\n\
                    \"two\n\nlines; and a \"\"quote\"\"\";1;3;Zoë;205;7\n\
                    5\" wide, with, many, more, commas, than, columns;4;1;dev-2;0;8\n";
        assert_eq!(parse(text.as_bytes()).unwrap(), commits());
    }

    #[test]
    fn commits_come_in_the_order_of_their_numbers() {
        let text = "seq,author,files,insertions,deletions\n8,dev-2,1,0,4\n7,Zoë,3,205,1\n";
        assert_eq!(parse(text.as_bytes()).unwrap(), commits());
    }

    #[test]
    fn a_bad_value_is_named_with_its_line_its_column_and_what_is_allowed() {
        let count = "a whole number from 0 to 4294967295, in digits only";
        let author = "a name of 1 to 100 bytes without control characters";
        for (rows, line, column, found, allowed) in [
            (
                "1,a,1,1,1\n\n2,a,1,many,1\n",
                4,
                "insertions",
                "many",
                count,
            ),
            ("1,a,1,1,1\r\n2,a,1.000,1,1\r\n", 3, "files", "1.000", count),
            ("1,a,\"1,000\",1,1\n", 2, "files", "1,000", count),
            ("1,a,1,1,4294967296\n", 2, "deletions", "4294967296", count),
            ("1,a,1,1,\n", 2, "deletions", "", count),
            ("1,,1,1,1\n", 2, "author", "", author),
            ("1,\"a\nb\",1,1,1\n", 2, "author", "a b", author),
            (
                "4,a,1,1,1\n4,a,1,1,1\n",
                3,
                "seq",
                "4",
                "a number that no line before has",
            ),
        ] {
            let expected =
                format!("line {line}, column `{column}`: found `{found}`, allowed is {allowed}");
            assert_eq!(row_error(rows), expected);
        }
    }

    #[test]
    fn a_name_in_a_code_page_is_refused_and_not_guessed() {
        let (bytes, ..) = WINDOWS_1252.encode(TABLE);
        assert_eq!(
            error(bytes),
            "line 2, column `author`: found `Zo\u{fffd}`, allowed is Unicode text: save the file \
             as UTF-8"
        );
    }

    #[test]
    fn a_line_with_another_number_of_values_is_refused() {
        for (row, count) in [
            ("1,a,1,1", 4),
            ("1,a, jr,1,1,1", 6),
            ("1, \"a, jr\",1,1,1", 6),
        ] {
            let error = row_error(row);
            let start = format!("line 2: found {count} as the number of values in `1,");
            assert!(error.starts_with(&start), "{error}");
        }
    }

    #[test]
    fn a_quote_that_hides_rows_is_refused() {
        for end in ["2,a,1,1,1,b\n", "2,a,1,1,1,\"b\"\n"] {
            let text = format!("seq,author,files,insertions,deletions,note\n1,a,1,1,1,\"b\n{end}");
            let error = error(text);
            assert!(
                error.starts_with("line 2: found a quote that is not closed in `1,a,1,1,1,\"b"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_column_that_is_missing_or_there_twice_is_named() {
        for header in [
            "seq,author,insertions,deletions",
            "seq,author,files,Files,insertions,deletions",
            "seq|author|files|insertions|deletions",
            "PK\u{3}\u{4}",
        ] {
            let error = error(format!("\n{header}\n"));
            let found = header.replace(char::is_control, " ");
            let start = format!("line 2: found the columns `{found}`, needed is exactly one named");
            assert!(error.starts_with(&start), "{error}");
        }
    }

    #[test]
    fn a_file_without_commits_is_refused() {
        for error in [error(""), row_error("")] {
            assert!(error.starts_with("found no commits"), "{error}");
        }
    }
}
