//! Rendezvous (highest random weight) hashing, which ignores current ownership.

use xxhash_rust::xxh3::xxh3_64;

use super::{PlacementInput, Strategy, index};
use crate::document::MemberIndex;

/// Assigns each shard to the member with the highest weighted hash of (shard, member).
///
/// The result depends only on the members, so any process can compute it, and a member that rejoins
/// gets the same shards back. The trade-off is that shards are only approximately balanced, whereas
/// [`Sticky`](super::Sticky) balances them exactly. When a member joins, shards move only to that
/// member. When a member leaves, only its own shards move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Rendezvous;

impl Rendezvous {
    /// Creates the strategy.
    pub const fn new() -> Self {
        Self
    }
}

impl Strategy for Rendezvous {
    fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>> {
        let seeds: Vec<u64> =
            input.candidates.iter().map(|candidate| xxh3_64(candidate.id.as_bytes())).collect();
        let has_equal_weights =
            input.candidates.windows(2).all(|pair| pair[0].weight == pair[1].weight);
        let winner = |(shard, held): (u64, &Option<MemberIndex>)| {
            let holder = input.holder(*held);
            let mut best = None;
            for (member, candidate) in input.candidates.iter().enumerate() {
                let takes_part = candidate.receives || holder == Some(member);
                if !takes_part || candidate.weight == 0 {
                    continue;
                }
                let hash = mix(seeds[member] ^ mix(shard));
                // With equal weights, compare the hashes directly and skip the logarithm.
                let score = if has_equal_weights {
                    (hash, 0.0)
                } else {
                    (0, weighted_score(hash, candidate.weight))
                };
                // A tie goes to the earlier candidate, which has the lower id.
                if best.is_none_or(|(highest, _)| score > highest) {
                    best = Some((score, member));
                }
            }
            best.and_then(|(_, member)| index(member))
        };
        (0..).zip(input.held).map(winner).collect()
    }
}

/// Computes the score `−w / ln u`, with `u` uniform in (0, 1). The chance of winning is
/// proportional to `w`.
fn weighted_score(hash: u64, weight: u32) -> f64 {
    /// 2^53, matching the precision of an `f64`.
    const STEPS: f64 = 9_007_199_254_740_992.0;
    #[expect(clippy::cast_precision_loss, reason = "53 bits fit in an f64")]
    let uniform = ((hash >> 11) as f64 + 0.5) / STEPS;
    -f64::from(weight) / natural_log(uniform)
}

/// Computes the natural logarithm of a number in (0, 1) identically on all platforms. `f64::ln` may
/// differ in the last bit.
fn natural_log(number: f64) -> f64 {
    let bits = number.to_bits();
    #[expect(clippy::cast_precision_loss, reason = "an exponent has eleven bits")]
    let exponent = (bits >> 52) as f64 - 1_022.0;
    let mantissa = f64::from_bits((bits & ((1 << 52) - 1)) | (1_022 << 52));
    // ln m = 2 atanh((m − 1)/(m + 1)), for m in [0.5, 1).
    let ratio = (mantissa - 1.0) / (mantissa + 1.0);
    let square = ratio * ratio;
    let mut sum = 0.0;
    for term in (0..16).rev() {
        sum = sum * square + 1.0 / f64::from(2 * term + 1);
    }
    2.0 * ratio * sum + exponent * std::f64::consts::LN_2
}

/// The SplitMix64 finalizer.
const fn mix(mut bits: u64) -> u64 {
    bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strategy::Candidate;

    fn owned(target: &[Option<MemberIndex>], at: MemberIndex) -> usize {
        target.iter().filter(|owner| **owner == Some(at)).count()
    }

    #[test]
    fn a_join_moves_shards_only_to_the_newcomer() {
        let ids: Vec<String> = (0..20).map(|at| format!("m{at:02}")).collect();
        let all: Vec<_> = ids.iter().map(|id| Candidate::new(id)).collect();
        let before = Rendezvous.target(&PlacementInput::new(&all[..19], &vec![None; 4_096]));
        let after = Rendezvous.target(&PlacementInput::new(&all, &before));
        let moved = before.iter().zip(&after).filter(|(from, to)| from != to);
        let (moved, gained) = (moved.count(), owned(&after, 19));
        assert_eq!(moved, gained);
        assert!((120..=290).contains(&gained), "expected about 205, got {gained}");
    }

    #[test]
    fn shards_follow_the_weights() {
        let all = [
            Candidate::new("a").weight(1),
            Candidate::new("b").weight(3),
            Candidate::new("c").weight(0),
        ];
        let target = Rendezvous.target(&PlacementInput::new(&all, &vec![None; 8_000]));
        let (light, heavy) = (owned(&target, 0), owned(&target, 1));
        assert_eq!(light + heavy, 8_000);
        assert!((1_800..=2_200).contains(&light), "expected about 2000, got {light}");
    }

    /// S7: the member may keep its shards but gets no new ones.
    #[test]
    fn a_member_that_receives_nothing_keeps_only_what_it_holds() {
        let all = [Candidate::new("a"), Candidate::new("b").keeps_only()];
        let none = Rendezvous.target(&PlacementInput::new(&all, &[None; 64]));
        assert_eq!(owned(&none, 1), 0);
        let kept = Rendezvous.target(&PlacementInput::new(&all, &[Some(1); 64]));
        assert!(owned(&kept, 1) > 0);
    }

    #[test]
    fn natural_log_matches_std() {
        for number in [1e-16, 0.001, 0.25, 0.499_999, 0.5, 0.7, 0.999_999_999] {
            let (ours, theirs) = (natural_log(number), f64::ln(number));
            assert!((ours - theirs).abs() <= 1e-13 * theirs.abs(), "{number}");
        }
    }
}
