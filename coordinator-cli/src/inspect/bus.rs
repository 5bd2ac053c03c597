//! `bus tail` and `bus publish`.

use std::io::IsTerminal as _;

use anyhow::{Context as _, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coordinator_node::{Bytes, Incoming, Message, Operator, Start, Topic};
use jiff::Timestamp;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, stdin};

use super::fleet::part;
use super::output::{Output, local_time, note, print_data, print_json, readable};

/// The limit of Postgres, whose bus reports none unless it has `spill=never`.
const MAX_PAYLOAD_BYTES: usize = 256 * 1024 * 1024;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Print the messages of a topic as they come; into a pipe, only their payloads
    #[command(after_help = "Examples:
  coordinator bus tail prices
  coordinator bus tail prices -n 1 --json")]
    Tail(Tail),
    /// Send one message to all subscribers of a topic
    #[command(after_help = "Examples:
  coordinator bus publish prices 42
  coordinator bus publish config < config.json")]
    Publish {
        /// The topic
        topic: String,
        /// The payload [default: the standard input]
        #[arg(allow_negative_numbers = true)]
        message: Option<String>,
    },
}

#[derive(clap::Args)]
pub(crate) struct Tail {
    /// The topic
    topic: String,
    /// Exit after this many messages
    #[arg(short = 'n', long)]
    limit: Option<u64>,
    /// Begin with the oldest message that a durable bus has kept
    #[arg(long)]
    oldest: bool,
    #[command(flatten)]
    output: Output,
}

impl Command {
    pub(super) async fn run(self, operator: &Operator) -> Result<()> {
        match self {
            Self::Tail(tail) => tail.run(operator).await,
            Self::Publish { topic, message } => {
                let topic = Topic::named(topic);
                topic.check()?;
                let payload = match message {
                    Some(text) => text.into(),
                    None => read_payload(operator).await?,
                };
                Ok(operator.bus().publish(&topic, &payload).await?)
            }
        }
    }
}

/// Reads the standard input, and stops as soon as it exceeds the limit of the bus.
async fn read_payload(operator: &Operator) -> Result<Bytes> {
    let bus = operator.backend().bus.as_ref().context(
        "this connection has no bus: use the server's own URL instead of a pooler, or add `spill=always`",
    )?;
    let limit = bus
        .capabilities()
        .payload_limit
        .unwrap_or(MAX_PAYLOAD_BYTES);
    if std::io::stdin().is_terminal() {
        note("type the message, and end it with Ctrl-D");
    }
    let mut payload = Vec::new();
    let mut input = stdin().take(limit as u64 + 1);
    input.read_to_end(&mut payload).await?;
    ensure!(
        payload.len() <= limit,
        "the message exceeds this store's limit of {limit} bytes: store the data elsewhere and publish a reference"
    );
    Ok(payload.into())
}

impl Tail {
    async fn run(self, operator: &Operator) -> Result<()> {
        ensure!(
            !self.oldest
                || part(operator.backend().bus.as_ref())?
                    .capabilities()
                    .durable,
            "--oldest needs a durable bus: `spill=always` in a Postgres URL, `durable=true` in a Redis URL"
        );
        let start = if self.oldest {
            Start::Oldest
        } else {
            Start::Now
        };
        let topic = Topic::named(&self.topic);
        let mut messages = operator.bus().subscribe(&topic).start(start).await?;
        note(&format!(
            "listening to `{topic}` of the group `{}`",
            operator.group()
        ));
        let mut count = 0;
        while Some(count) != self.limit {
            match messages.next().await.context("the bus has closed")? {
                Incoming::Message(message) => {
                    self.print(&message)?;
                    count += 1;
                }
                Incoming::Gap(gap) => self.report_gap(&gap.cause.to_string(), gap.missing)?,
                Incoming::Malformed(bad) => self.report_gap(&bad.error.to_string(), Some(1))?,
            }
        }
        Ok(())
    }

    fn print(&self, message: &Message<Bytes>) -> Result<()> {
        let (origin, payload) = (message.origin.as_str(), &*message.payload);
        if self.output.json {
            return print_json(&match str::from_utf8(payload) {
                Ok(text) => json!({ "origin": origin, "text": text }),
                Err(_) => json!({ "origin": origin, "base64": BASE64_STANDARD.encode(payload) }),
            });
        }
        if !std::io::stdout().is_terminal() {
            return print_data(payload);
        }
        let head = format!(
            "{}  {}  ",
            local_time(Timestamp::now(), "%T"),
            readable(origin)
        );
        print_data(&[head.as_bytes(), payload].concat())
    }

    fn report_gap(&self, cause: &str, missing: Option<u64>) -> Result<()> {
        if self.output.json {
            return print_json(&json!({ "gap": cause, "missing": missing }));
        }
        note(&format!("messages may be missing here: {cause}"));
        Ok(())
    }
}
