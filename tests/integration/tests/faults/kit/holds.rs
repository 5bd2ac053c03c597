//! Reconstructs when each member trusted a lease, to measure overlap.

use std::time::Duration;

use anyhow::ensure;
use coordinator_harness::process::now;
use tokio::time::sleep;

use super::{LONG, Member, Tested, ms};

/// A period during which a member believed that it held a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) member: String,
    pub(crate) token: u64,
    pub(crate) from: Duration,
    /// When the trust window ended or the process died, whichever came first. Suspending the
    /// process doesn't end the hold.
    pub(crate) to: Duration,
    /// The latest trust deadline that the member reported. The lease cannot expire before then.
    pub(crate) trusted_until: Duration,
    /// Why the lease was lost, or `None` if it wasn't.
    pub(crate) lost: Option<String>,
    /// The periods during which work was paused because the store might have declared the member
    /// dead. The last period may be open-ended.
    pub(crate) pauses: Vec<(Duration, Duration)>,
}

impl Hold {
    /// Returns the periods during which the member trusted the lease.
    fn trusted_periods(&self) -> impl Iterator<Item = (Duration, Duration)> {
        let resumed = self.pauses.iter().map(|(_, end)| *end);
        let paused = self.pauses.iter().map(|(begin, _)| *begin);
        std::iter::once(self.from).chain(resumed).zip(paused.chain([self.to]))
    }

    /// Returns the duration of each completed pause.
    #[allow(dead_code, reason = "not every store pauses its holders")]
    pub(crate) fn paused_for(&self) -> impl Iterator<Item = Duration> {
        let ended = self.pauses.iter().filter(|(_, end)| *end != Duration::MAX);
        ended.map(|(begin, end)| end.saturating_sub(*begin))
    }

    fn unended_pause(&mut self) -> Option<&mut (Duration, Duration)> {
        self.pauses.last_mut().filter(|(_, end)| *end == Duration::MAX)
    }

    /// Returns the longest period during which both holders trusted the lease.
    pub(crate) fn overlap(&self, other: &Self) -> Duration {
        let both = self.trusted_periods().flat_map(|(from, to)| {
            let others = other.trusted_periods();
            others.map(move |(its_from, its_to)| to.min(its_to).saturating_sub(from.max(its_from)))
        });
        both.max().unwrap_or_default()
    }
}

/// Returns all holds of one lease, sorted by start time.
pub(crate) async fn holds(members: impl IntoIterator<Item = &mut Member>, name: &str) -> Vec<Hold> {
    let mut all = Vec::new();
    for member in members {
        let (who, killed) = (member.name.clone(), member.killed);
        let mut mine = Vec::new();
        for event in member.output().await {
            note(&mut mine, &who, name, event.at, &event.text);
        }
        let cut = |mut hold: Hold| {
            hold.to = killed.map_or(hold.to, |killed| hold.to.min(killed));
            hold
        };
        all.extend(mine.into_iter().map(cut));
    }
    all.sort_by_key(|hold| hold.from);
    all
}

/// Waits until the holds of one lease satisfy `wanted`, and returns them.
pub(crate) async fn until_holds(
    members: &mut [Member],
    name: &str,
    wanted: impl Fn(&[Hold]) -> bool,
) -> Tested<Vec<Hold>> {
    let deadline = now() + LONG;
    loop {
        let all = holds(members.iter_mut(), name).await;
        if wanted(&all) {
            return Ok(all);
        }
        ensure!(now() < deadline, "timed out waiting on `{name}`: {all:#?}");
        sleep(ms(20)).await;
    }
}

/// Asserts that each holder started before its predecessor's lease could expire, so no takeover
/// relied on expiry.
pub(crate) fn before_expiry(holds: &[Hold]) {
    assert!(holds.len() >= 2, "no takeover: {holds:?}");
    for pair in holds.windows(2) {
        assert!(
            pair[1].from < pair[0].trusted_until,
            "the successor waited for the lease to expire: {pair:#?}"
        );
    }
}

fn note(holds: &mut Vec<Hold>, member: &str, name: &str, at: Duration, text: &str) {
    let mut words = text.split(' ');
    let (verb, what) = (words.next(), words.next());
    let token = words.next().and_then(|word| word.parse().ok());
    let (Some(verb), Some(token), true) = (verb, token, what == Some(name)) else {
        return;
    };
    let rest = words.next();
    let left = || Duration::from_nanos(rest.and_then(|word| word.parse().ok()).unwrap_or(0));
    if verb == "elected" {
        holds.push(Hold {
            member: member.to_owned(),
            token,
            from: at,
            to: at + left(),
            trusted_until: at + left(),
            lost: None,
            pauses: Vec::new(),
        });
        return;
    }
    let Some(hold) = holds.iter_mut().rfind(|hold| hold.token == token) else {
        return;
    };
    match verb {
        "acts" => {
            hold.to = at + left();
            hold.trusted_until = hold.trusted_until.max(hold.to);
            if let Some(pause) = hold.unended_pause() {
                pause.1 = at;
            }
        }
        "paused" if hold.unended_pause().is_none() => hold.pauses.push((at, Duration::MAX)),
        "lost" => {
            hold.to = hold.to.min(at);
            hold.lost = rest.map(str::to_owned);
        }
        "stopped" => hold.to = hold.to.min(at),
        _ => {}
    }
}

/// Returns the longest period in which two members both trusted the lease.
pub(crate) fn longest_overlap(holds: &[Hold]) -> Duration {
    let pairs = holds.iter().enumerate().flat_map(|(index, one)| {
        let later = holds[index + 1..].iter();
        later.map(move |other| one.overlap(other))
    });
    pairs.max().unwrap_or_default()
}

/// Asserts that there are at least `at_least` holds, that none overlap, and that tokens increase.
pub(crate) fn one_at_a_time(holds: &[Hold], at_least: usize) {
    assert!(holds.len() >= at_least, "too few holds: {holds:?}");
    let overlap = longest_overlap(holds);
    assert!(overlap.is_zero(), "holds overlap by {overlap:?}: {holds:#?}");
    let rise = holds.windows(2).all(|pair| pair[0].token < pair[1].token);
    assert!(rise, "tokens did not increase: {holds:#?}");
}

#[test]
fn holds_are_read_from_the_output() {
    let second = Duration::from_secs(1);
    let read = |member: &str, lines: &[(u32, &str)]| {
        let mut holds = Vec::new();
        for (at, text) in lines {
            note(&mut holds, member, "x", second * *at, text);
        }
        holds
    };
    let mut all = read(
        "a",
        &[
            (1, "elected x 7 2000000000"),
            (2, "acts x 7 2000000000"),
            (2, "acts y 7 9000000000"),
            (3, "lost x 7 expired"),
        ],
    );
    all.extend(read("b", &[(4, "elected x 8 1000000000"), (4, "stopped x 8")]));
    assert_eq!((all[0].to, all[1].to), (second * 3, second * 4));
    assert_eq!(all[0].lost.as_deref(), Some("expired"));
    assert_eq!(all[0].trusted_until, second * 4);
    one_at_a_time(&all, 2);
    all[0].to = second * 5;
    all[1].to = second * 9;
    assert_eq!(longest_overlap(&all), second);
    let paused = [
        (1, "elected x 7 9000000000"),
        (2, "acts x 7 9000000000"),
        (3, "paused x 7"),
        (4, "paused x 7"),
        (6, "acts x 7 9000000000"),
        (8, "paused x 7"),
    ];
    let all = [&paused[..], &[(5, "elected x 8 4000000000")]];
    let all = [read("a", all[0]), read("b", all[1])].concat();
    assert_eq!(all[0].pauses.len(), 2);
    assert_eq!(longest_overlap(&all), second * 2, "from 6 to 8");
}

#[test]
#[should_panic(expected = "waited for the lease to expire")]
fn a_takeover_after_the_trust_window_is_not_before_expiry() {
    let mut all = Vec::new();
    note(&mut all, "a", "x", ms(1_000), "elected x 7 2000000000");
    note(&mut all, "b", "x", ms(3_000), "elected x 8 2000000000");
    before_expiry(&all);
}
