//! Turns a file into text with Unix line endings.

use anyhow::{Result, bail, ensure};
use encoding_rs::UTF_8;

/// Decodes UTF-8, or UTF-16 with a byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    ensure!(
        !text.contains('\0'),
        "the file contains NUL bytes; save it as UTF-8, or as UTF-16 with a byte order mark"
    );
    let lines: Vec<_> = text
        // Some DOS tools append Ctrl-Z.
        .trim_end_matches('\x1a')
        .split('\n')
        .flat_map(|line| line.trim_end_matches('\r').split('\r'))
        // Concatenating files can leave a byte order mark at the start of any line.
        .map(|line| line.trim_start_matches('\u{feff}'))
        .collect();
    if is_malformed {
        let valid = lines.iter().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER));
        bail!(
            "line {} is not valid {}; save the file as UTF-8",
            valid.count() + 1,
            encoding.name()
        );
    }
    Ok(lines.join("\n"))
}
