//! Computes cluster hash slots.

/// The number of slots in a cluster.
pub(super) const SLOT_COUNT: u16 = 16_384;

/// Returns the slot for a key or channel. If the name contains a hash tag, only the tag is hashed.
pub(super) fn slot(key: &[u8]) -> u16 {
    crc16(hash_tag(key)) % SLOT_COUNT
}

/// Returns the text between the first `{` and the next `}`, or the whole key if there is no such
/// text.
fn hash_tag(key: &[u8]) -> &[u8] {
    let rest = key.splitn(2, |byte| *byte == b'{').nth(1).unwrap_or_default();
    match rest.iter().position(|byte| *byte == b'}') {
        Some(end) if end > 0 => rest.get(..end).unwrap_or(key),
        _ => key,
    }
}

/// Computes CRC-16/XMODEM (polynomial 0x1021, initial value 0).
fn crc16(text: &[u8]) -> u16 {
    let mut crc = 0;
    for byte in text {
        crc ^= u16::from(*byte) << 8;
        for _ in 0..8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
        }
    }
    crc
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from `CLUSTER KEYSLOT`.
    #[test]
    fn slots_match_cluster_keyslot() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(slot(b"foo"), 12_182);
        assert_eq!(slot(b"somekey"), 11_058);
        assert_eq!(slot(b""), 0);
    }

    #[test]
    fn only_the_hash_tag_is_hashed() {
        assert_eq!(slot(b"foo{hash_tag}"), slot(b"bar{hash_tag}"));
        assert_eq!(hash_tag(b"a{b}c}"), b"b");
        assert_eq!(hash_tag(b"{a{b}c}"), b"a{b");
        for whole in [&b"a{}b{c}"[..], b"a{b", b"}a{b", b"ab"] {
            assert_eq!(hash_tag(whole), whole);
        }
    }
}
