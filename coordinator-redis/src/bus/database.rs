//! Tags each packet with its database number because Redis pub/sub is shared by all databases
//! (U19).
//!
//! The tag is encoded as a stream header with no messages, so older releases skip it.

use bytes::Bytes;
use coordinator_core::FRAME_VERSION;

/// The packet version, followed by a stream's instance, number, sequence, age and topic. The next
/// field, the origin, carries the database number.
const HEADER: [u8; 23] = *b"\x01\x00redis-database--\x01\x01\x00\x01d";
const _: () = assert!(HEADER[0] == FRAME_VERSION);

/// The prefix of every packet published from one database.
#[derive(Debug)]
pub(super) struct DatabaseHeader(Vec<u8>);

impl DatabaseHeader {
    pub(super) fn new(number: i64) -> Self {
        let number = number.to_string();
        let length = u8::try_from(number.len()).unwrap_or_default();
        Self([&HEADER, &[length][..], number.as_bytes()].concat())
    }

    /// Returns a copy of the packet with the database header prepended.
    pub(super) fn prepend_to(&self, packet: &[u8]) -> Bytes {
        let items = packet.get(1..).unwrap_or_default();
        [&self.0, items].concat().into()
    }

    /// Returns whether the packet was published from another database.
    pub(super) fn is_foreign(&self, packet: &[u8]) -> bool {
        packet.starts_with(&HEADER) && !packet.starts_with(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use coordinator_core::relay::{Packed, Packer, Unpacker};
    use coordinator_core::{Frame, Instance, MemberId, Topic};

    use super::*;

    #[test]
    fn the_header_identifies_the_database_and_is_backward_compatible() {
        let instance = Instance::from_bytes([7; 16]);
        let (topic, payload) = (Topic::new("t"), Bytes::from_static(b"x"));
        let frame = Frame::new(topic, MemberId::from("a"), instance, payload);
        let mut packer = Packer::default();
        packer.whole(&frame);
        let plain = packer.finish();
        let (one, eleven) = (DatabaseHeader::new(1), DatabaseHeader::new(11));
        let named = one.prepend_to(&plain);
        assert!(eleven.is_foreign(&named) && !one.is_foreign(&named));
        assert!(one.is_foreign(&eleven.prepend_to(&plain)));
        assert!(!one.is_foreign(&plain), "packets from older releases have no header");
        let mut unpacker = Unpacker::new(named).unwrap();
        assert_eq!(unpacker.next_frame(), Ok(Some(Packed::Whole(frame))));
        assert_eq!(unpacker.next_frame(), Ok(None));
    }
}
