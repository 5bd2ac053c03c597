//! Detects a file's encoding and line endings.

use anyhow::{Result, ensure};

/// Decodes UTF-8 or UTF-16. Invalid sequences become U+FFFD.
pub(crate) fn decode(bytes: &[u8]) -> Result<String> {
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    ensure!(!text.contains('\0'), "the file contains NUL bytes; save it as UTF-8 text");
    let lines: Vec<_> = text
        // Some DOS tools append Ctrl-Z.
        .trim_end_matches('\x1a')
        .split('\n')
        .flat_map(|line| line.trim_end_matches('\r').split('\r'))
        // Concatenating files can leave a byte order mark at the start of any line.
        .map(|line| line.trim_start_matches('\u{feff}'))
        .collect();
    Ok(lines.join("\n"))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units: Vec<_> = bytes.chunks(2).map(|pair| pair.try_into().map_or(0xfffd, unit)).collect();
    String::from_utf16_lossy(&units)
}
