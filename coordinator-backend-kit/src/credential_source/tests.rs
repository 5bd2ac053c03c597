//! P22

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

use tokio::time::{Instant, sleep};

use super::*;

/// Returns a source whose passwords count up from 1, and the number of calls so far.
fn counting(millis: u64) -> (CredentialSource, Arc<AtomicU32>) {
    let calls = Arc::new(AtomicU32::new(0));
    let counter = calls.clone();
    let provider = CredentialProvider::new(move || {
        let password = counter.fetch_add(1, SeqCst) + 1;
        async move {
            sleep(Duration::from_millis(millis)).await;
            Ok::<_, BoxError>(Credentials::password(password.to_string()))
        }
    });
    let timeout = Duration::from_secs(10);
    (CredentialSource::new(Some(provider), timeout), calls)
}

/// Logs in to a server that refuses passwords below `oldest`. Returns the passwords that it saw,
/// and the time in milliseconds.
async fn log_in(source: &CredentialSource, oldest: u32) -> (Vec<u32>, u128) {
    let (login, began, seen) = (source.login(), Instant::now(), Mutex::new(Vec::new()));
    let attempt = || async {
        let (first, parallel) = tokio::join!(login.credentials(), login.credentials());
        let credentials = first.unwrap();
        assert_eq!(credentials, parallel.unwrap());
        let password: u32 = credentials.unwrap().password.parse().unwrap();
        seen.lock().push(password);
        (password >= oldest).then_some(()).ok_or(())
    };
    login.run(attempt, |()| true).await.ok();
    (seen.lock().clone(), began.elapsed().as_millis())
}

#[tokio::test(start_paused = true)]
async fn a_fast_provider_supplies_every_login() {
    let (source, _) = counting(10);
    assert_eq!(log_in(&source, 0).await, (vec![1], 10));
    assert_eq!(log_in(&source, 0).await, (vec![2], 10));
    assert_eq!(log_in(&source, 9).await, (vec![3], 10));
}

#[tokio::test(start_paused = true)]
async fn a_slow_provider_delays_only_the_first_login_and_is_not_flooded() {
    let (source, calls) = counting(3_000);
    assert_eq!(log_in(&source, 0).await, (vec![1], 3_000));
    assert_eq!(log_in(&source, 0).await, (vec![1], 100));
    assert_eq!(log_in(&source, 0).await, (vec![1], 0));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(calls.load(SeqCst), 2);
    assert_eq!(log_in(&source, 0).await, (vec![2], 100));

    drop(source);
    sleep(Duration::from_millis(1)).await;
    assert_eq!(Arc::strong_count(&calls), 1, "the last call is canceled");
}

#[tokio::test(start_paused = true)]
async fn expired_credentials_are_tried_once_and_cost_no_extra_time() {
    let (source, _) = counting(3_000);
    log_in(&source, 0).await;
    assert_eq!(log_in(&source, 2).await, (vec![1, 2], 3_000));
    assert_eq!(log_in(&source, 9).await, (vec![2, 3], 3_000));
}
