//! Building blocks shared by the built-in buses: packet encoding, bounded buffers, in-order
//! delivery of spilled payloads, and deduplication.

mod packet;
mod pending_stream;
mod repeats;
mod subscriber_buffer;

pub use packet::{Packed, Packer, Reference, Unpacker};
pub use pending_stream::{PendingId, PendingStream};
pub use repeats::Repeats;
pub use subscriber_buffer::{FrameBatch, SubscriberBuffer};
