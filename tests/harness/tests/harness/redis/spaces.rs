//! Cleanup of per-test namespaces.

use std::panic::{AssertUnwindSafe, catch_unwind};

use coordinator_harness::redis::fresh_space;
use coordinator_servers::RedisConnection;

use crate::support::TestResult;

#[test]
fn a_failed_test_deletes_only_its_own_keys() -> TestResult {
    let (Some(one), Some(other)) = (fresh_space(), fresh_space()) else {
        return Ok(());
    };
    assert_ne!(one.name(), other.name());
    let mut connection = RedisConnection::to(one.url())?;
    for key in [format!("{{{}:g}}:a", one.name()), format!("{}:b", other.name())] {
        connection.ask(&["SET", &key, "1"])?;
    }
    assert_eq!((one.keys()?.len(), other.keys()?.len()), (1, 1));
    let gone = format!("{{{}:g}}:a", one.name());
    let failed = catch_unwind(AssertUnwindSafe(|| {
        let _one = one;
        panic!("simulated test failure");
    }));
    assert!(failed.is_err());
    assert_eq!(connection.ask(&["EXISTS", &gone])?.text(), "0");
    assert_eq!(other.keys()?.len(), 1);
    Ok(())
}
