//! The properties of the export parser.
#![allow(clippy::unwrap_used, reason = "a violated property panics")]

use coordinator_core::{Document, Epoch, FencingToken, MAX_DOCUMENT_BYTES, Position};
use jiff::Timestamp;

use super::error::StateError;
use super::file::{Writer, check_and_copy};
use super::record::Record;
use crate::schedule::relocation::Relocation;

/// A version 1 file with every kind of record. Later versions must keep reading it.
pub(crate) const SAMPLE: &[u8] = include_bytes!("version_1.jsonl");

/// A file is rejected with a short error, or survives a round trip and can be stored.
pub(crate) fn file(input: &[u8]) -> Option<()> {
    parse(input);
    // Hardly any mutation keeps the checksum valid, so also try the same records with a correct one.
    let mut lines = input.split(|byte| *byte == b'\n');
    let header = serde_json::from_slice(lines.next()?).ok()?;
    let mut records: Vec<Record> =
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
    records.retain(|record| !matches!(record, Record::End { .. }));
    let mut sealed = Vec::new();
    let mut writer = Writer::start(&mut sealed, header).unwrap();
    for record in &records {
        writer.write(record).unwrap();
    }
    writer.finish().unwrap();
    assert_eq!(parse(&sealed)?, sealed);
    assert!(parse(&sealed[..input.len() % (sealed.len() - 1)]).is_none());
    records.iter().for_each(can_be_stored);
    Some(())
}

fn parse(mut input: &[u8]) -> Option<Vec<u8>> {
    let mut copy = Vec::new();
    let Err(error) = check_and_copy(&mut input, &mut copy) else {
        return Some(copy);
    };
    assert!(matches!(error, StateError::BadFile { .. }) && error.to_string().len() < 2048);
    None
}

fn can_be_stored(record: &Record) {
    let document = record.document(FencingToken::new(1), MAX_DOCUMENT_BYTES).unwrap();
    match record {
        Record::Keyspace(_) | Record::ItemSet { .. } => {
            Document::decode(Epoch::new(2), &document.unwrap()).unwrap();
        }
        Record::Checkpoint(entry) => {
            // A repeated import relies on this to recognize what it wrote.
            let adapt =
                |saved| Relocation::StaleUntil(Timestamp::MAX).apply(&entry.keyspace, saved);
            let once = entry.position.as_deref().map(Position::new).map(adapt);
            assert_eq!(once.clone().map(adapt), once);
        }
        Record::Controls(_) | Record::Omitted { .. } | Record::End { .. } => {}
    }
}

#[test]
fn a_version_1_file_is_accepted_unless_any_of_it_is_missing() {
    assert_eq!(parse(SAMPLE).as_deref(), Some(SAMPLE));
    for length in 1..SAMPLE.len() - 1 {
        let error = check_and_copy(&mut &SAMPLE[..length], &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("truncated"), "{length}: {error}");
    }
}

#[test]
fn a_file_that_was_saved_on_windows_is_accepted() {
    let text = format!("\u{feff}{}", str::from_utf8(SAMPLE).unwrap().replace('\n', "\r\n"));
    let files = [
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.into_bytes(),
    ];
    for file in files {
        assert_eq!(parse(&file).as_deref(), Some(SAMPLE));
    }
}

#[test]
fn malformed_text_is_rejected() {
    let error =
        |mut file: &[u8]| check_and_copy(&mut file, &mut Vec::new()).unwrap_err().to_string();
    let text = str::from_utf8(SAMPLE).unwrap();
    for field in [r#""group":""#, r#""keyspace":""#] {
        let (before, after) = text.split_at(text.find(field).unwrap() + field.len());
        let latin_1 = [before.as_bytes(), b"\xe9", after.as_bytes()].concat();
        assert!(error(&latin_1).contains("not valid UTF-8"), "{}", error(&latin_1));
    }
    let (before, after) = text.split_once(r#""group":""#).unwrap();
    let start = format!("\u{feff}{before}\"group\":\"");
    let lone_surrogate = start.encode_utf16().chain([0xd800]).chain(after.encode_utf16());
    let file: Vec<_> = lone_surrogate.flat_map(u16::to_le_bytes).collect();
    assert!(error(&file).contains("damaged or edited"), "{}", error(&file));
}
