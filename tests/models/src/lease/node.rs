//! A member: its campaign machine, the driver around it, and its requests in flight.

use coordinator_core::machine::lease::{Action, Config, Event, LeaseMachine, Patience};
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{Claim, ClaimId, ErrorKind, FencingToken, Instance, Key, MemberId, Moment};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::store::StoreRequest;
use super::{Defect, MARGIN, TTL};
use crate::clock::{duration, moment};
use crate::outline::{Fork, Outlined};

/// The delivery state of a request or its reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// The request is in flight and will reach the store before time advances.
    Prompt,
    /// The request is in flight with an arbitrary delay.
    Slow,
    /// The request was handled, and the reply is in flight with an arbitrary delay.
    Back(Event),
    /// Lost in the network.
    Lost,
}

/// A request sent to the store.
#[derive(Debug, Clone)]
pub(super) struct Call {
    /// The number of the attempt that sent the request.
    pub(super) attempt: u32,
    pub(super) request: u64,
    pub(super) operation: StoreRequest,
    pub(super) stage: Stage,
    /// When the request times out, or `None` if the driver is no longer waiting for it.
    pub(super) deadline: Option<Moment>,
}

/// Each fork gets a fresh generator, so every machine gets the same random numbers. Their effect is
/// too small to matter at the model's time resolution.
impl Fork for LeaseMachine {
    fn fork(&self) -> Self {
        self.fork(rng())
    }
}

fn rng() -> StdRng {
    StdRng::seed_from_u64(0)
}

/// The `Debug` prefixes of numbers that are relative to the store's newest token or to the newest
/// request.
pub(crate) const RELATIVE: &[&str] =
    &["FencingToken(", "request: ", "requests: ", "in_flight: Some("];

/// A running process.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) campaign: Outlined<LeaseMachine>,
    /// The number of this campaign's latest request.
    pub(super) last_request: u64,
    /// The term's token and the end of its trust window.
    pub(super) term: Option<(FencingToken, Moment)>,
    pub(super) works: bool,
    pub(super) drains: bool,
    pub(super) asleep: bool,
}

/// A member, which may or may not have a running process.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) process: Option<Process>,
    /// The attempt counter, which survives restarts.
    pub(super) attempt: u32,
    pub(super) calls: Vec<Call>,
}

/// The tokens of terms that started during a step, collected for the property checks.
pub(super) type Elected = Vec<FencingToken>;

impl Process {
    fn new(now: Moment) -> Self {
        let ttl = duration(TTL);
        let trust = LeaseTiming::with_margin(ttl, duration(MARGIN)).unwrap_or_default();
        let instance = Instance::from_random(0);
        // The model tracks attempts itself, so the machine can reuse the same IDs for every
        // attempt.
        let (key, owner) = (Key::new("k"), MemberId::from("m"));
        let config = Config {
            claim: Claim::new(key, owner, instance, ClaimId::new(1), ttl),
            trust,
            patience: Patience::Wait,
            wakes: false,
            stall_limit: None,
        };
        Self {
            campaign: Outlined::new(LeaseMachine::new(config, now, rng()), RELATIVE),
            last_request: 0,
            term: None,
            works: false,
            drains: false,
            asleep: false,
        }
    }

    pub(super) fn is_trusted(&self, now: Moment) -> bool {
        self.term.is_some_and(|(_, until)| now < until)
    }
}

impl Node {
    pub(super) fn new() -> Self {
        Self { process: None, attempt: 0, calls: Vec::new() }
    }

    pub(super) fn start(&mut self, now: u32) {
        self.attempt += 1;
        self.process = Some(Process::new(moment(now)));
    }

    /// Crashes the process. Delayed requests stay in the network with no receiver for the reply.
    pub(super) fn crash(&mut self) {
        self.process = None;
        self.calls.retain(|call| call.stage == Stage::Slow);
        for call in &mut self.calls {
            call.deadline = None;
        }
    }

    pub(super) fn awake(&self) -> Option<&Process> {
        self.process.as_ref().filter(|process| !process.asleep)
    }

    /// Returns whether this member has an event that it must process before time can advance.
    pub(super) fn is_busy(&self) -> bool {
        let stopping = |process: &Process| process.works && process.term.is_none();
        self.calls.iter().any(|call| call.stage == Stage::Prompt)
            || self.awake().is_some_and(stopping)
    }

    /// Fires all request timeouts and machine deadlines that are due.
    pub(super) fn settle(
        &mut self,
        now: u32,
        defect: Option<Defect>,
        elected: &mut Elected,
    ) -> Result<(), String> {
        while let Some(event) = self.due(moment(now)) {
            self.feed(now, event, defect, elected)?;
        }
        Ok(())
    }

    fn due(&mut self, now: Moment) -> Option<Event> {
        let deadline = self.awake()?.campaign.machine().deadline();
        let overdue = |call: &&mut Call| call.deadline.is_some_and(|deadline| now >= deadline);
        if let Some(call) = self.calls.iter_mut().find(overdue) {
            call.deadline = None;
            let (request, kind) = (call.request, ErrorKind::Indeterminate);
            self.calls.retain(|call| call.deadline.is_some() || call.stage == Stage::Slow);
            return Some(Event::Failed { request, kind });
        }
        deadline.is_some_and(|at| now >= at).then_some(Event::Tick)
    }

    /// Delivers a reply, if the driver is still waiting for it.
    pub(super) fn deliver_reply(
        &mut self,
        now: u32,
        at: usize,
        event: Event,
        defect: Option<Defect>,
        elected: &mut Elected,
    ) -> Result<(), String> {
        let Some(call) = self.calls.get(at).cloned() else {
            return Ok(());
        };
        if call.deadline.is_some() && self.awake().is_none() {
            self.calls[at].stage = Stage::Back(event);
            return Ok(());
        }
        self.calls.remove(at);
        if call.deadline.is_none() || call.attempt != self.attempt {
            return Ok(());
        }
        let event = match (event, &self.process) {
            (Event::Renewed { .. }, Some(process)) if defect == Some(Defect::TrustFromRepeat) => {
                let request = process.last_request;
                Event::Renewed { request }
            }
            (Event::Gone { .. }, Some(process))
                if defect == Some(Defect::ForgetsLateAcquire) && !process.works =>
            {
                self.crash();
                self.process = Some(Process::new(moment(now)));
                Event::Tick
            }
            (event, _) => event,
        };
        self.feed(now, event, defect, elected)
    }

    /// Feeds an event to the machine, and performs its actions.
    pub(super) fn feed(
        &mut self,
        now: u32,
        event: Event,
        defect: Option<Defect>,
        elected: &mut Elected,
    ) -> Result<(), String> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let step = |lease: &mut LeaseMachine| lease.step(moment(now), event);
        let actions = process.campaign.change(step);
        process.campaign.machine().check()?;
        for action in actions {
            self.perform(now, &action, defect, elected)?;
        }
        Ok(())
    }

    fn perform(
        &mut self,
        now: u32,
        action: &Action,
        defect: Option<Defect>,
        elected: &mut Elected,
    ) -> Result<(), String> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let until = |until: Moment| match defect {
            Some(Defect::TrustFromReply) => moment(now + TTL - MARGIN),
            _ => until,
        };
        match *action {
            Action::Acquire { request, floor, deadline } => {
                self.send(request, StoreRequest::Acquire { floor }, deadline);
            }
            Action::Renew { request, token, deadline } => {
                // A renewal is repeated just before it times out (T7), which would be the same time
                // unit. Delay the timeout, so that both requests can be answered.
                let deadline = deadline + duration(u32::from(process.term.is_some()));
                self.send(request, StoreRequest::Renew { token }, deadline);
            }
            Action::Release { request, token, next: _, deadline } => {
                if process.works || process.term.is_some() {
                    return Err("a lease was released while its work could still be running (W1)"
                        .to_owned());
                }
                self.send(request, StoreRequest::Release { token }, deadline);
            }
            Action::Elected { token, until: end } => {
                process.term = Some((token, until(end)));
                process.works = true;
                elected.push(token);
            }
            Action::Trust { until: end } => {
                if let Some((_, trusted)) = &mut process.term {
                    *trusted = until(end);
                }
            }
            Action::Lose { .. } => {
                process.term = None;
                process.drains = false;
            }
            // Hints may never arrive, and the work may stop at any time.
            Action::WaitTurn | Action::Drain { .. } => {}
            Action::Finish(_) => self.start(now),
        }
        Ok(())
    }

    fn send(&mut self, request: u64, operation: StoreRequest, deadline: Moment) {
        if let Some(process) = &mut self.process {
            process.last_request = request;
        }
        self.calls.push(Call {
            attempt: self.attempt,
            request,
            operation,
            stage: Stage::Prompt,
            deadline: Some(deadline),
        });
    }
}
