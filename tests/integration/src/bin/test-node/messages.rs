//! The `publish` and `subscribe` commands.

use coordinator_node::{BoxError, Bytes, Gap, Incoming, Node, Start, Topic};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::time::{Interval, interval};

use crate::command::Command;
use crate::{chain, print_line};

/// The maximum number of messages in flight.
const IN_FLIGHT: usize = 256;

/// Publishes consecutive numbers. Prints `published TOPIC NUMBER OUTCOME` for each failure, and
/// `published TOPIC` at the end.
///
/// Settings: `from` (the first number), `size` (bytes per message), `every` (the interval), and
/// `each=1` to print `accepted TOPIC NUMBER` for each success.
pub(crate) async fn publish(node: Node, command: Command) -> Result<(), BoxError> {
    let topic = Topic::<Bytes>::named(command.subject()?.to_owned());
    let first: u64 = command.number("from")?.unwrap_or(0);
    let count: u64 = command.count()?;
    let size = command.number("size")?.unwrap_or(0);
    let each = command.text("each").is_some();
    let mut pace = command.duration("every")?.map(interval);
    let bus = node.bus();
    let mut in_flight = FuturesOrdered::new();
    let mut failed = 0_u64;
    let mut numbers = first..first + count;
    let mut draining = std::pin::pin!(node.draining());
    loop {
        // Collect results between sends, so that pacing doesn't delay reporting them.
        let outcome = tokio::select! {
            biased;
            Some(outcome) = in_flight.next() => outcome,
            // Stop publishing on shutdown, but let in-flight messages complete.
            () = &mut draining, if !numbers.is_empty() => {
                numbers = 0..0;
                continue;
            }
            () = due(&mut pace), if in_flight.len() < IN_FLIGHT && !numbers.is_empty() => {
                if let Some(number) = numbers.next() {
                    let sent = bus.publish(&topic, &payload(number, size));
                    in_flight.push_back(async move { (number, sent.await) });
                }
                continue;
            }
            else => break,
        };
        match outcome {
            (number, Ok(())) if each => drop(print_line(format_args!("accepted {topic} {number}"))),
            (_, Ok(())) => (),
            (number, Err(error)) => {
                failed += 1;
                let error = chain(&error);
                print_line(format_args!("published {topic} {number} {error}"));
            }
        }
    }
    print_line(format_args!("published {topic} all, {failed} failed"));
    Ok(())
}

/// Waits until the next message may be sent.
async fn due(pace: &mut Option<Interval>) {
    if let Some(pace) = pace {
        pace.tick().await;
    }
}

/// Formats `number` as a payload, padded to `size` bytes.
fn payload(number: u64, size: usize) -> Bytes {
    let number = number.to_string();
    let padding = ".".repeat(size.saturating_sub(number.len()));
    (number + &padding).into()
}

/// Subscribes to a topic. Settings: `capacity`, and either `start=oldest` or `after=CURSOR`.
pub(crate) async fn subscribe(node: Node, command: Command) -> Result<(), BoxError> {
    let name = command.subject()?;
    let topic = Topic::<Bytes>::named(name.to_owned());
    let mut wanted = node.bus().subscribe(&topic).start(start(&command)?);
    if let Some(capacity) = command.number("capacity")? {
        wanted = wanted.capacity(capacity);
    }
    let mut messages = wanted.await?;
    print_line(format_args!("subscribed {name}"));
    while let Some(incoming) = messages.next().await {
        match incoming {
            Incoming::Message(message) => {
                let text = String::from_utf8_lossy(&message.payload);
                // Trimming the padding from the end would be slow for large payloads in debug
                // builds.
                let number = text.split_once('.').map_or(&*text, |(number, _)| number);
                let cursor = message.cursor.map(|cursor| cursor.to_string());
                let cursor = cursor.as_deref().unwrap_or("-");
                print_line(format_args!("got {name} {} {number} {cursor}", message.origin));
            }
            Incoming::Gap(gap) => {
                print_line(format_args!("gap {name} {}", format_gap(&gap)));
            }
            Incoming::Malformed(bad) => {
                print_line(format_args!("malformed {name} {}", chain(&*bad.error)));
            }
        }
    }
    print_line(format_args!("closed {name}"));
    Ok(())
}

fn start(command: &Command) -> Result<Start, BoxError> {
    Ok(match (command.text("start"), command.text("after")) {
        (_, Some(cursor)) => Start::After(cursor.parse()?),
        (Some("oldest"), None) => Start::Oldest,
        (None, None) => Start::Now,
        (Some(other), None) => return Err(format!("invalid value `{other}` for `start`").into()),
    })
}

/// Formats a gap as `ORIGIN MISSING CAUSE`, with `?` for unknown values.
fn format_gap(gap: &Gap) -> String {
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "?".to_owned());
    let origin = or_unknown(gap.origin.as_ref().map(ToString::to_string));
    let missing = or_unknown(gap.missing.map(|missing| missing.to_string()));
    format!("{origin} {missing} {:?}", gap.cause)
}
