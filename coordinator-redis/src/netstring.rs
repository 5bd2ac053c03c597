//! Binary-safe lists of strings, each encoded as `length:bytes`. Mirrors `lua/lib/netstring.lua`.

use bytes::Bytes;

/// Encodes a list.
pub(crate) fn netstrings(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Bytes {
    let mut list = Vec::new();
    for text in texts {
        let text = text.as_ref();
        list.extend_from_slice(text.len().to_string().as_bytes());
        list.push(b':');
        list.extend_from_slice(text);
    }
    list.into()
}

/// Decodes a list, or returns `None` if it is malformed.
pub(crate) fn parse_netstrings(mut text: &[u8]) -> Option<Vec<&[u8]>> {
    let mut list = Vec::new();
    while !text.is_empty() {
        let colon = text.iter().position(|byte| *byte == b':')?;
        let length = std::str::from_utf8(text.get(..colon)?).ok()?;
        let (field, rest) = text.get(colon + 1..)?.split_at_checked(length.parse().ok()?)?;
        list.push(field);
        text = rest;
    }
    Some(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_bytes_round_trip() {
        let texts: [&[u8]; 5] = [b"a", b"", b"3:abc", b"\0\xff:", "é".as_bytes()];
        let written = netstrings(texts);
        assert_eq!(parse_netstrings(&written).as_deref(), Some(&texts[..]));
        assert_eq!(parse_netstrings(b""), Some(vec![]));
    }

    #[test]
    fn malformed_lists_are_rejected() {
        for text in ["1", "2:a", "x:a", "1:ab", "-1:a"] {
            assert_eq!(parse_netstrings(text.as_bytes()), None, "{text}");
        }
    }
}
