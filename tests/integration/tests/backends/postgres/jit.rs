//! Our statements must not trigger JIT compilation, which takes far longer than running them.

use coordinator_harness::Postgres;
use coordinator_postgres::PostgresConfig;

use crate::postgres::store::{backend, claim, granted};

#[tokio::test]
async fn starting_and_acquiring_a_lease_compiles_no_plan() {
    let settings = [
        ("session_preload_libraries", "auto_explain"),
        ("auto_explain.log_min_duration", "0"),
        ("auto_explain.log_nested_statements", "on"),
    ];
    let Some(server) = Postgres::start(&settings).await.unwrap() else {
        return;
    };
    let backend = backend(PostgresConfig::new(server.url())).await;
    granted(&backend.locks.unwrap(), &claim("k", "holder")).await;
    let log = server.log();
    assert!(log.contains("Query Text:"), "no plans were logged");
    let compiled = log.split("Query Text:").find(|plan| plan.contains("JIT:"));
    assert_eq!(compiled, None);
}
