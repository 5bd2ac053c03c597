//! Trust window mutants.

use super::{Edit, Mutant, expression, statement, text};

const LEASE: &str = "coordinator-core/src/machine/lease.rs";
const TERM: &str = "coordinator-core/src/machine/lease/term.rs";
const CAMPAIGN: &str = "coordinator-core/src/machine/lease/campaign.rs";
const TRUST: &str = "coordinator-core/src/trust.rs";
const LEASE_STATE: &str = "coordinator-node/src/lease/state.rs";

/// Removes the guard's clock check, so the guard stays valid until the driver reports the loss.
pub(super) const NO_CLOCK_CHECK: Edit = expression(LEASE_STATE, "now < until", "true");
/// Removes the timer from tasks that are waiting for the lease to be lost.
pub(super) const NO_EXPIRY_TIMER: Edit =
    expression(LEASE_STATE, "self.clock.sleep_until(Some(until))", "self.clock.sleep_until(None)")
        .within("let timer = pin!(self.clock.sleep_until(Some(until)));");

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "renew-counted-from-the-reply",
        world: "leases",
        rules: &["T1"],
        description: "A renewal's trust window starts when its response arrives.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(
            TERM,
            "self.config.trust.until(sent_at)",
            "self.config.trust.until(now)",
        )
        .within("let renewed_until = self.config.trust.until(sent_at);")],
    },
    Mutant {
        name: "grant-counted-from-the-reply",
        world: "leases",
        rules: &["T1"],
        description: "A grant's trust window starts when its response arrives.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(
            CAMPAIGN,
            "self.config.trust.until(sent_at)",
            "self.config.trust.until(now)",
        )],
    },
    Mutant {
        name: "no-margin",
        world: "leases",
        rules: &["T1"],
        description: "Trust lasts as long as the lease.",
        caught_by: &["ONE-LEADER", "ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(TRUST, "sent_at + self.window()", "sent_at + self.ttl")],
    },
    Mutant {
        name: "unanswered-acquire-forgotten",
        world: "leases",
        rules: &["T1"],
        description: "The trust window starts at the last acquire, even if an earlier one with an unknown \
         outcome was granted.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[statement(
            CAMPAIGN,
            "self.unresolved.sent(now);",
            "self.unresolved = match self.unresolved { \
             Unresolved::Indeterminate { .. } => Unresolved::Indeterminate { sent_at: now }, \
             _ => Unresolved::Latest { sent_at: now } };",
        )],
    },
    Mutant {
        name: "late-acquire-forgotten",
        world: "leases",
        rules: &["T1"],
        description: "When an unconfirmed grant expires, the campaign forgets that an earlier acquire can \
         still arrive.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[statement(
            TERM,
            "self.unresolved.indeterminate();",
            "self.unresolved = Unresolved::Nothing;",
        )],
    },
    Mutant {
        name: "late-answer-revives",
        world: "leases",
        rules: &["T2"],
        description: "A term continues past its trust window while a renewal is in flight.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE", "NO-REVIVAL"],
        edits: &[
            expression(
                TERM,
                "now >= until",
                "now >= until && matches!(term.renewal, RenewalState::At(_))",
            )
            .within("        if now >= until {\n            let cause = if stalled {"),
            expression(
                TERM,
                "renew_at.min(self.until).min(drained)",
                "if matches!(self.renewal, RenewalState::At(_)) { renew_at.min(self.until).min(drained) } \
                 else { self.until + std::time::Duration::from_hours(1) }",
            ),
            expression(
                TERM,
                "(now + self.config.trust.request_timeout()).min(end)",
                "now + self.config.trust.ttl()",
            ),
            NO_CLOCK_CHECK,
            NO_EXPIRY_TIMER,
        ],
    },
    Mutant {
        name: "unanswered-renewal-not-repeated",
        world: "leases",
        rules: &["T7"],
        description: "A renewal is only sent again once it has timed out.",
        caught_by: &["OUTAGE-SURVIVED", "STEADY"],
        edits: &[expression(
            TRUST,
            "sent_at + (left / 2).max(self.renewal_retry_delay())",
            "until",
        )],
    },
    Mutant {
        name: "late-grant-trusted-at-once",
        world: "leases",
        rules: &["T3"],
        description: "A grant that arrives after its trust window is trusted without a renewal.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[statement(
            CAMPAIGN,
            "self.confirm(now, token);",
            "self.lead(now, token, self.config.trust.until(now));",
        )],
    },
    Mutant {
        name: "trust-only-announced",
        world: "leases",
        rules: &["T5"],
        description: "A guard does not check the clock, and stays valid until it is notified.",
        caught_by: &["ONE-LEADER", "ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[NO_CLOCK_CHECK, NO_EXPIRY_TIMER],
    },
    Mutant {
        name: "unknown-outcome-taken-for-renewed",
        world: "leases",
        rules: &["T6"],
        description: "A renewal with an unknown outcome counts as successful.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[text(
            LEASE,
            "// Treat a renewal with an unknown outcome as failed (T6).",
            "if MUTANT && kind == ErrorKind::Indeterminate { \
             return self.renewed(now, request); }",
        )],
    },
    Mutant {
        name: "numbers-from-one",
        world: "leases",
        rules: &["K1"],
        description: "The next token, epoch or incarnation is simply the last stored one plus one.",
        caught_by: &["TOKENS-RISE"],
        edits: &[expression(
            "coordinator-core/src/numbers.rs",
            "above(last).max(above(floor)).max(wall_ms).max(1)",
            "above(last).max(1)",
        )],
    },
];
