//! The requests of the membership to its store.

use std::future::Future;
use std::pin::Pin;

use coordinator_core::{
    Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, Leave, MembershipError, Moment,
    Snapshot,
};

use super::Driver;

/// The answer to a request.
pub(super) enum Reply {
    Joined {
        request: u64,
        profile_version: u64,
        answer: Result<Joined, MembershipError>,
    },
    Heartbeat {
        request: u64,
        incarnation: Incarnation,
        /// The version of the profile that the heartbeat carried, if it carried one.
        sent_profile_version: Option<u64>,
        answer: Result<HeartbeatOutcome, MembershipError>,
    },
    Left {
        request: u64,
        answer: Result<Leave, MembershipError>,
    },
    SnapshotRead(Result<Snapshot, MembershipError>),
}

pub(super) type Request = Pin<Box<dyn Future<Output = Reply> + Send>>;

impl Driver {
    pub(super) fn join(&mut self, now: Moment, request: u64, floor: Option<Incarnation>) {
        let context = &self.shared.context;
        let (group, member_id) = (context.group.clone(), context.member_id.clone());
        let mut join = Join::new(group, member_id, context.instance, context.trust.ttl());
        join.fixed = context.has_static_name;
        join.floor = floor;
        let profile_version = {
            let pending = self.shared.pending();
            join.profile = pending.profile.clone();
            pending.profile_version
        };
        let store = self.store.clone();
        self.request(now, "join", async move { store.join(&join).await }, {
            move |answer| Reply::Joined {
                request,
                profile_version,
                answer,
            }
        });
    }

    pub(super) fn send_heartbeat(
        &mut self,
        now: Moment,
        request: u64,
        incarnation: Incarnation,
        beat: u64,
    ) {
        let context = &self.shared.context;
        let (group, member_id) = (context.group.clone(), context.member_id.clone());
        let mut heartbeat =
            Heartbeat::new(group, member_id, incarnation, beat, context.trust.ttl());
        heartbeat.known = self.known;
        let memory = self.shared.state.borrow().memory.clone();
        let sent_profile_version = {
            let pending = self.shared.pending();
            heartbeat.wants_reports = pending.planners > 0;
            heartbeat.report = pending.report_of(incarnation);
            let wanted = memory.map(|memory| (memory, pending.profile_version));
            let is_new = wanted != self.stored_profile;
            heartbeat.profile = is_new.then(|| pending.profile.clone());
            is_new.then_some(pending.profile_version)
        };
        let store = self.store.clone();
        self.request(
            now,
            "heartbeat",
            async move { store.heartbeat(&heartbeat).await },
            {
                move |answer| Reply::Heartbeat {
                    request,
                    incarnation,
                    sent_profile_version,
                    answer,
                }
            },
        );
    }

    pub(super) fn leave(&mut self, now: Moment, request: u64, incarnation: Incarnation) {
        let context = &self.shared.context;
        let (group, member_id) = (context.group.clone(), context.member_id.clone());
        let store = self.store.clone();
        self.request(
            now,
            "leave",
            async move { store.leave(&group, &member_id, incarnation).await },
            move |answer| Reply::Left { request, answer },
        );
    }

    pub(super) fn read_snapshot(&mut self) {
        self.reading_snapshot = true;
        let (group, store) = (self.shared.context.group.clone(), self.store.clone());
        let now = self.shared.context.now();
        let read = async move { store.snapshot(&group).await };
        self.request(now, "read", read, Reply::SnapshotRead);
    }

    /// Sends a request. Without an answer by the end of its trust window, its outcome is unknown
    /// (T6).
    pub(super) fn request<T: Send + 'static>(
        &self,
        sent_at: Moment,
        operation: &'static str,
        call: impl Future<Output = Result<T, MembershipError>> + Send + 'static,
        reply: impl FnOnce(Result<T, MembershipError>) -> Reply + Send + 'static,
    ) {
        let context = self.shared.context.clone();
        self.requests.push(Box::pin(async move {
            let deadline = context.trust.until(sent_at);
            tokio::select! {
                biased;
                answer = call => reply(answer),
                () = context.clock.sleep_until(Some(deadline)) => {
                    let group = context.group.clone();
                    let silence = "no answer within the trust window";
                    reply(Err(MembershipError::indeterminate(operation, group, silence)))
                }
            }
        }));
    }
}
