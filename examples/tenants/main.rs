//! One service that is tested in memory, and deployed on whichever backend you choose.
//!
//! The program runs three replicas in turn, and leaves a group's records in the store:
//!
//! ```sh
//! cargo run --example tenants
//! cargo run --example tenants -- 'postgres://user@host/scratch?durable=true'
//! cargo run --example tenants -- 'redis://host?durable=true'
//! cargo run --example tenants -- 'postgres://user@host/scratch' --custom-broker
//! ```
//!
//! `cargo test --example tenants` freezes its leader in memory, and then runs all four.
#![allow(clippy::print_stdout, reason = "examples print their results")]

mod broker;
mod deploy;
mod service;
#[cfg(test)]
mod tests;

use broker::Broker;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().unwrap_or_else(|| "memory:?durable=true".to_owned());
    let broker = match arguments.next().as_deref() {
        None => None,
        Some("--custom-broker") => Some(Broker::default()),
        Some(_) => anyhow::bail!("usage: tenants [URL [--custom-broker]]"),
    };
    run(&url, broker).await?;
    println!("shipped every order and polled every page once, through two deploys");
    Ok(())
}

/// This is the only code that differs between deployments.
async fn run(url: &str, broker: Option<Broker>) -> anyhow::Result<()> {
    let connect = async || {
        let store = coordinator_node::connect(url).await?;
        Ok(match &broker {
            Some(broker) => store.with_bus(broker.clone()),
            None => store,
        })
    };
    deploy::deploy(&format!("tenants-{:08x}", rand::random::<u32>()), connect).await
}
