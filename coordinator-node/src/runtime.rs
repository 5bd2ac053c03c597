//! Plumbing shared by all features: the clock, tasks, channels, backend calls and node-wide state.
//! Nothing here depends on a feature module.

pub(crate) mod active_work;
pub(crate) mod admission;
pub(crate) mod backend_call;
pub(crate) mod call_slot;
pub(crate) mod clock;
pub(crate) mod context;
pub(crate) mod control_store;
pub(crate) mod failure_reports;
pub(crate) mod failures;
pub(crate) mod fields;
pub(crate) mod group_mark;
pub(crate) mod history;
pub(crate) mod leading_gauge;
pub(crate) mod local_claims;
pub(crate) mod logins;
pub(crate) mod member_name;
pub(crate) mod opened_store;
pub(crate) mod pages;
pub(crate) mod polling;
pub(crate) mod portable;
pub(crate) mod profile_format;
pub(crate) mod quarantine;
pub(crate) mod recovery;
pub(crate) mod redaction;
pub(crate) mod resilient_subscription;
pub(crate) mod send_queue;
pub(crate) mod shared_reads;
pub(crate) mod source_record;
pub(crate) mod spans;
#[cfg(feature = "postgres")]
pub(crate) mod table_records;
pub(crate) mod tasks;
pub(crate) mod topic_log;
pub(crate) mod watch;
