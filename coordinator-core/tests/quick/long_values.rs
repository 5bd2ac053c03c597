//! Checks that error messages stay short even when the input is huge.

use std::error::Error;
use std::time::Duration;

use coordinator_core::{
    AssignmentError, BusError, CheckpointError, LockError, MembershipError, Topic,
    without_passwords,
};

fn huge() -> String {
    "é".repeat(50_000)
}

#[test]
fn backend_errors_quote_only_the_start_of_a_huge_name() {
    let errors: [Box<dyn Error>; 8] = [
        LockError::unavailable("acquire", huge(), "cause").into(),
        LockError::indeterminate("acquire", huge(), "cause").into(),
        LockError::quarantined("acquire", huge(), Duration::ZERO).into(),
        LockError::rejected("acquire", huge(), "cause").into(),
        MembershipError::rejected("join", huge(), "cause").into(),
        AssignmentError::rejected("load", huge(), "cause").into(),
        CheckpointError::rejected("save", huge(), "cause").into(),
        BusError::rejected("publish", Topic::named(huge()), "cause").into(),
    ];
    for error in errors {
        // `unwrap` and errors returned from `main` use the `Debug` format.
        for text in [format!("{error}"), format!("{error:?}")] {
            assert!(text.len() < 300, "{} bytes", text.len());
            assert!(text.contains("éé… (100000 bytes)"), "{text}");
        }
    }
}

#[test]
fn a_valid_name_is_quoted_in_full() {
    let name = "x".repeat(512);
    let error = LockError::rejected("acquire", name.as_str(), "cause");
    assert!(error.to_string().contains(&format!("`{name}`")));
}

#[test]
fn a_huge_url_is_shortened_after_its_password_is_hidden() {
    let shown = without_passwords(&format!("postgres://me:secret@host/{}", "pass".repeat(25_000)));
    assert!(shown.len() < 100, "{} bytes", shown.len());
    assert!(shown.starts_with("postgres://me:***@host/pass"), "{shown}");
    let shown = without_passwords(&format!("redis://:{}@host", huge()));
    assert_eq!(shown, "redis://:***@host");
}
