//! Escapes names for use in any broker or store.

use std::fmt::Write as _;

use xxhash_rust::xxh3::xxh3_128;

/// The maximum length of a name returned by [`safe_name`].
pub const MAX_SAFE_NAME_BYTES: usize = 100;

/// A hashed name ends in `__` and 32 hex digits.
const HASH_SUFFIX_BYTES: usize = 34;

/// The length of the prefix that is kept when a long name is hashed.
pub(crate) const KEPT_BYTES: usize = MAX_SAFE_NAME_BYTES - HASH_SUFFIX_BYTES;

/// Encodes text as lowercase letters, digits, `-` and `_`, for use as a broker subject or store
/// key. Distinct inputs produce distinct names, and the encoding is stable across versions.
///
/// Other bytes, and `_` itself, are escaped as `_` followed by two hex digits. Long names are
/// truncated and suffixed with a hash.
///
/// ```
/// # use coordinator_backend_kit::safe_name;
/// assert_eq!(safe_name("shop/Orders.*"), "shop_2f_4frders_2e_2a");
/// let long = "x".repeat(3000);
/// assert_eq!(safe_name(&long).len(), 100);
/// assert_ne!(safe_name(&long), safe_name(&long[1..]));
/// ```
pub fn safe_name(text: &str) -> String {
    let mut name = String::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-') {
            name.push(char::from(byte));
        } else {
            write!(name, "_{byte:02x}").ok();
        }
    }
    if name.len() > MAX_SAFE_NAME_BYTES {
        let hash = format!("__{:032x}", xxh3_128(text.as_bytes()));
        name.replace_range(KEPT_BYTES.., &hash);
    }
    name
}

/// Reverses [`safe_name`], unless the text was too long and had to be hashed.
#[cfg(any(feature = "clockless", feature = "records"))]
pub(crate) fn original_text(name: &str) -> Option<String> {
    let mut pieces = name.split('_');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (escape, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(escape, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}
