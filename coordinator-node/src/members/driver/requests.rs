//! The membership driver's requests to the store.

use std::future::Future;

use coordinator_core::{Heartbeat, Incarnation, Join, Joined, MembershipError, Moment};

use super::outages::Reachability;
use super::{Driver, StoredProfile};
use crate::runtime::logins::Request;

/// A callback that passes a response to its handler on the driver.
pub(super) type Reply = Box<dyn FnOnce(&mut Driver) + Send>;

impl Driver {
    pub(super) fn join(&mut self, now: Moment, request: u64, floor: Option<Incarnation>) {
        let context = &self.shared.context;
        let mut join = Join::new(
            context.group.clone(),
            context.member_id.clone(),
            context.instance,
            context.timing.ttl(),
        );
        join.fixed = context.has_static_name;
        join.floor = floor;
        let profile_version = {
            let pending = self.shared.pending.lock();
            join.profile = pending.profile.clone();
            pending.profile_version
        };
        let store = self.store.clone();
        let context = context.clone();
        let call = async move {
            match context.admission.lasting_refusal().await {
                Some(why) => Err(MembershipError::rejected("join", &join.group, why)),
                None => store.join(&join).await,
            }
        };
        self.request(now, "join", call, move |driver, response| {
            let store = match &response {
                Ok(Joined::Member { memory, .. }) => Reachability::Reached(memory.clone()),
                Ok(Joined::Taken(_)) | Err(_) => Reachability::Unclear,
            };
            driver.on_join_response(request, profile_version, response);
            driver.track_outage(now, store, true);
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
        let mut heartbeat = Heartbeat::new(
            context.group.clone(),
            context.member_id.clone(),
            incarnation,
            beat,
            context.timing.ttl(),
        );
        // Without known versions, the response includes a snapshot.
        if !self.heartbeat_checks_expiry(now) {
            heartbeat.known = self.known_versions;
        }
        let identity = self.shared.state.borrow().store_identity.clone();
        let sent_profile_version = {
            let pending = self.shared.pending.lock();
            heartbeat.wants_reports = pending.planners > 0;
            heartbeat.report = pending.report_of(incarnation);
            heartbeat.report.extend(self.outages.report());
            let current_profile = identity
                .map(|identity| StoredProfile { identity, version: pending.profile_version });
            let is_new = current_profile != self.stored_profile;
            heartbeat.profile = is_new.then(|| pending.profile.clone());
            is_new.then_some(pending.profile_version)
        };
        let store = self.store.clone();
        let call = async move { store.heartbeat(&heartbeat).await };
        self.request(now, "send a heartbeat to", call, move |driver, response| {
            let store = Reachability::of(&response);
            let is_current = driver.incarnation() == Some(incarnation);
            driver.on_heartbeat_response(request, incarnation, sent_profile_version, response);
            driver.track_outage(now, store, is_current);
        });
    }

    pub(super) fn leave(&mut self, now: Moment, request: u64, incarnation: Incarnation) {
        let context = &self.shared.context;
        let group = context.group.clone();
        let member_id = context.member_id.clone();
        let store = self.store.clone();
        let call = async move { store.leave(&group, &member_id, incarnation).await };
        self.request(now, "leave", call, move |driver, response| {
            driver.on_leave_response(request, &response);
        });
    }

    pub(super) fn read_snapshot(&mut self) {
        self.reading_snapshot = true;
        let group = self.shared.context.group.clone();
        let store = self.store.clone();
        let now = self.shared.context.now();
        let read = async move { store.snapshot(&group).await };
        self.request(now, "read", read, Self::on_snapshot_response);
    }

    /// Reads the group's mark unless this incarnation already has, and leaves a closed group (Z2).
    /// The node makes the first read itself, as part of its startup.
    pub(super) fn check_admission(&mut self) {
        let context = self.shared.context.clone();
        let now = context.now();
        if self.started.is_some() || context.admission.is_admitted(now) {
            return;
        }
        self.requests.push(Box::pin(async move {
            // A failed read is repeated after the next heartbeat.
            let read = context.response(now, context.admission.read()).await;
            Box::new(move |driver: &mut Self| {
                if let Ok(Ok(Some(_))) = read {
                    driver.abandon();
                }
            }) as Reply
        }));
    }

    /// Sends a request. If there is no response within the trust window, the outcome is unknown
    /// (T6).
    fn request<T: Send + 'static>(
        &self,
        sent_at: Moment,
        operation: &'static str,
        call: impl Future<Output = Result<T, MembershipError>> + Send + 'static,
        handle: impl FnOnce(&mut Self, Result<T, MembershipError>) + Send + 'static,
    ) {
        let context = self.shared.context.clone();
        self.requests.push(Box::pin(async move {
            let response = context.response(sent_at, call).await.unwrap_or_else(|why| {
                Err(MembershipError::indeterminate(operation, &context.group, why))
            });
            context.logins.observe(Request::Heartbeat, &response);
            Box::new(move |driver: &mut Self| handle(driver, response)) as Reply
        }));
    }
}
