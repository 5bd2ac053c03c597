//! Streams of numbered messages, in which all buses find losses by counting (rules U1 to U4).
//!
//! A stream is identified by instance, topic and stream number, and its sequence counts from 1. The
//! [`Publisher`] numbers the messages, and the [`Receiver`] counts them. [`Retry`] decides how long
//! a batch with an unknown outcome is sent again, under the same numbers. Frames with a cursor are
//! not counted, because a durable bus finds its own gaps (U11).

#[cfg(test)]
mod property_tests;
mod publisher;
mod receiver;
mod retry;

pub use publisher::{MAX_PUBLISHED_STREAMS, Publisher};
pub use receiver::{MAX_RECEIVED_STREAMS, Receipt, Receiver};
pub use retry::{After, RETRY_FOR, Retry};
