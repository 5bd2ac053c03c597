#![doc = include_str!("../README.md")]

mod bus_checks;
mod lenient_timeout;
mod listeners;
mod mutex;
mod request_error;
mod store_adapter;
mod subscriber_queue;
mod subscribers;
mod waiters;

pub use bus_checks::{check_batch, check_topic};
pub use coordinator_core::rules::Refusal;
pub use lenient_timeout::{TimedOut, lenient_timeout};
pub use listeners::Listeners;
pub use mutex::Mutex;
pub use request_error::RequestError;
pub use store_adapter::{
    AssignmentRequests, CheckpointRequests, LeaseRequests, MemberRequests, StoreAdapter, StoreInfo,
    check_position,
};
pub use subscriber_queue::SubscriberQueue;
pub use subscribers::{PendingPayload, SharedSubscribers, StreamId, Subscribers, payload_timeout};
pub use waiters::{NotificationWaiter, Waiters};
