//! Mutants of lease trust: how long it lasts, and what ends it.

use super::{Edit, Mutant, expression, statement, text};

const LEASE: &str = "coordinator-core/src/machine/lease.rs";
const CAMPAIGN: &str = "coordinator-core/src/machine/lease/campaign.rs";
const TRUST: &str = "coordinator-core/src/trust.rs";
const LEASE_STATE: &str = "coordinator-node/src/lease/state.rs";

/// A guard that does not check the clock, so it is lost only when its driver says so.
pub(super) const BLIND_GUARD: Edit = expression(LEASE_STATE, "now < until", "true");
/// Likewise for a task that waits for the loss: its timer is removed.
pub(super) const DEAF_GUARD: Edit = expression(
    LEASE_STATE,
    "self.clock.sleep_until(Some(until))",
    "self.clock.sleep_until(None)",
)
.within("() = self.clock.sleep_until(Some(until)) => {}");

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "renew-counted-from-the-reply",
        world: "leases",
        rules: &["T1"],
        does: "A renewal's trust window starts when its response arrives.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(
            LEASE,
            "self.config.trust.until(sent_at)",
            "self.config.trust.until(now)",
        )
        .within("let renewed_until = self.config.trust.until(sent_at);")],
    },
    Mutant {
        name: "grant-counted-from-the-reply",
        world: "leases",
        rules: &["T1"],
        does: "A grant's trust window starts when its response arrives.",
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
        does: "Trust lasts as long as the lease.",
        caught_by: &["ONE-LEADER", "ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(
            TRUST,
            "asked + self.window()",
            "asked + self.ttl",
        )],
    },
    Mutant {
        name: "unanswered-acquire-forgotten",
        world: "leases",
        rules: &["T1"],
        does: "The trust window starts at the last acquire, although an earlier, unanswered one \
            may have been granted.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[statement(
            CAMPAIGN,
            "self.sent_at.get_or_insert(now);",
            "self.sent_at = Some(now);",
        )],
    },
    Mutant {
        name: "late-answer-revives",
        world: "leases",
        rules: &["T2"],
        does: "A term continues past its trust window while a renewal is unanswered.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE", "NO-REVIVAL"],
        edits: &[
            expression(
                LEASE,
                "now >= until",
                "now >= until && matches!(term.renewal, Renewal::At(_))",
            )
            .within("        if now >= until {\n            let cause = if stalled {"),
            expression(
                LEASE,
                "renew_at.min(self.until).min(drained)",
                "if matches!(self.renewal, Renewal::At(_)) { renew_at.min(self.until).min(drained) } \
                 else { self.until + Duration::from_hours(1) }",
            ),
            expression(
                LEASE,
                "(now + self.config.trust.renew_every()).min(end)",
                "now + self.config.trust.ttl()",
            ),
            BLIND_GUARD,
            DEAF_GUARD,
        ],
    },
    Mutant {
        name: "late-grant-trusted-at-once",
        world: "leases",
        rules: &["T3"],
        does: "A grant that arrives after its trust window is trusted without a renewal.",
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
        does: "A guard does not check the clock, and stays valid until it is notified.",
        caught_by: &["ONE-LEADER", "ONE-OWNER", "TRUST-WITHIN-LEASE"],
        edits: &[BLIND_GUARD, DEAF_GUARD],
    },
    Mutant {
        name: "unknown-outcome-taken-for-renewed",
        world: "leases",
        rules: &["T6"],
        does: "A renewal without an answer counts as one that succeeded.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[text(
            LEASE,
            "// An unknown outcome counts as not renewed (T6).",
            "if MUTANT && kind == ErrorKind::Indeterminate { \
             return self.renewed(now, request); }",
        )],
    },
    Mutant {
        name: "numbers-from-one",
        world: "leases",
        rules: &["K1"],
        does: "The next token, epoch or incarnation is one more than the last that the store knows.",
        caught_by: &["TOKENS-RISE"],
        edits: &[expression(
            "coordinator-core/src/numbers.rs",
            "above(last).max(above(floor)).max(wall_ms).max(1)",
            "above(last).max(1)",
        )],
    },
];
