//! Parses a member's bus events.

use std::collections::BTreeMap;

use super::Member;

/// Returns the message numbers that a member received on a topic, in order of arrival.
pub(crate) async fn got(member: &mut Member, topic: &str) -> Vec<u64> {
    let prefix = format!("got {topic} ");
    let output = member.output().await;
    let texts = output.iter().filter_map(|event| event.text.strip_prefix(&prefix));
    // `ORIGIN NUMBER CURSOR`
    let numbers = texts.filter_map(|text| text.split(' ').nth(1)?.parse().ok());
    numbers.collect()
}

/// Returns the count and total known size of a member's gaps on a topic, by cause.
pub(crate) async fn gaps(member: &mut Member, topic: &str) -> BTreeMap<String, (u64, u64)> {
    let prefix = format!("gap {topic} ");
    let mut gaps = BTreeMap::new();
    for event in member.output().await {
        let Some(text) = event.text.strip_prefix(&prefix) else {
            continue;
        };
        // `ORIGIN MISSING CAUSE`
        let mut words = text.split(' ').skip(1);
        let missing: u64 = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
        let (count, sum) = gaps.entry(words.next().unwrap_or("").to_owned()).or_insert((0, 0));
        *count += 1;
        *sum += missing;
    }
    gaps
}

/// Asserts that the numbers strictly increase: no duplicates and no reordering.
pub(crate) fn rise(numbers: &[u64]) {
    let wrong: Vec<_> = numbers.windows(2).filter(|pair| pair[0] >= pair[1]).collect();
    assert!(wrong.is_empty(), "duplicate or out-of-order messages: {wrong:?}");
}
