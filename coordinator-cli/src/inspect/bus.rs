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
                let payload = payload(message).await?;
                Ok(operator
                    .bus()
                    .publish(&Topic::named(topic), &payload)
                    .await?)
            }
        }
    }
}

async fn payload(argument: Option<String>) -> Result<Bytes> {
    if let Some(text) = argument {
        return Ok(text.into());
    }
    if std::io::stdin().is_terminal() {
        note("type the message, and end it with Ctrl-D");
    }
    let mut payload = Vec::new();
    stdin().read_to_end(&mut payload).await?;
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
