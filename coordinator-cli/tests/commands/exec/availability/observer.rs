//! The scenarios notice the violations that they are meant to rule out.

use coordinator_availability::{Kind, Setup};

use super::scenarios::run;

#[test]
fn two_holders_and_a_double_run_are_detected() {
    run(Setup::of(Kind::RedisInMemory), |fleet| {
        fleet.lock("a")?;
        fleet.wait_for_holder("a")?;
        // Another namespace grants the same lock again.
        fleet.url += "&namespace=other&trust_empty_store=true";
        fleet.lock("a")?;
        let error = fleet.wait_for("an overlap", |_| false).unwrap_err();
        assert_eq!(error.to_string(), "`a` had two holders");

        let mut history = fleet.unchecked_history()?;
        history.overlaps.clear();
        history.jobs = vec![("job".to_owned(), history.runs[0].started); 2];
        let error = history.check().unwrap_err();
        assert_eq!(error.to_string(), "job `job` ran twice");
        Ok(())
    });
}
