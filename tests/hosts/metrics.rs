//! Follows `docs/metrics.md`, and checks that a scrape shows the node's metrics.

use std::net::TcpListener;

use anyhow::{Result, ensure};
use coordinator_node::Node;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// One sample each of a counter, a gauge and a histogram.
const SAMPLES: [&str; 3] = [
    r#"coordinator_terms_total{key="lock"} 1"#,
    r#"coordinator_leading{key="lock"} 1"#,
    r#"coordinator_acquire_seconds_count{key="lock"} 1"#,
];

#[tokio::main]
async fn main() -> Result<()> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    PrometheusBuilder::new().with_http_listener(address).install()?;
    let node = Node::builder("app").url("memory:").start().await?;
    let held = node.lock("report").acquire().await?;

    let mut scrape = TcpStream::connect(address).await?;
    scrape.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    scrape.read_to_string(&mut response).await?;
    for sample in SAMPLES {
        ensure!(response.lines().any(|line| line == sample), "no `{sample}` in:\n{response}");
    }
    held.release().await?;
    Ok(node.shutdown().await?)
}
