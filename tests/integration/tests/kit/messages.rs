//! Parses a member's events about messages.

use std::collections::BTreeMap;

use super::Member;

/// The message numbers that a member received on a topic, in order of arrival.
pub(crate) async fn got(member: &mut Member, topic: &str) -> Vec<u64> {
    let beginning = format!("got {topic} ");
    let output = member.output().await;
    let texts = output
        .iter()
        .filter_map(|event| event.text.strip_prefix(&beginning));
    // `ORIGIN NUMBER CURSOR`
    let numbers = texts.filter_map(|text| text.split(' ').nth(1)?.parse().ok());
    numbers.collect()
}

/// The gaps that a member reported on a topic, by cause: their count, and the sum of the known sizes.
pub(crate) async fn gaps(member: &mut Member, topic: &str) -> BTreeMap<String, (u64, u64)> {
    let beginning = format!("gap {topic} ");
    let mut gaps = BTreeMap::new();
    for event in member.output().await {
        let Some(text) = event.text.strip_prefix(&beginning) else {
            continue;
        };
        // `ORIGIN MISSING CAUSE`
        let mut words = text.split(' ').skip(1);
        let missing: u64 = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
        let (count, sum) = gaps
            .entry(words.next().unwrap_or("").to_owned())
            .or_insert((0, 0));
        *count += 1;
        *sum += missing;
    }
    gaps
}

/// Asserts that the numbers strictly increase: no duplicates and no reordering.
pub(crate) fn rise(numbers: &[u64]) {
    let wrong: Vec<_> = numbers
        .windows(2)
        .filter(|pair| pair[0] >= pair[1])
        .collect();
    assert!(wrong.is_empty(), "twice, or out of order: {wrong:?}");
}
