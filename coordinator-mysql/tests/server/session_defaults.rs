//! Server settings that change when a session commits.

use crate::sandbox::{Sandbox, connect, private_server, take};

/// An uncommitted renewal would be rolled back on disconnect, while its holder relies on it.
async fn assert_writes_are_committed(setting: &str) {
    let Some(server) = private_server(&[setting]) else {
        return;
    };
    let sandbox = Sandbox::on(&server);
    // DDL commits implicitly, so prepare the store in another session.
    let observer = sandbox.locks().await;
    let (held, token) = take(&observer, "old").await;
    observer.release(&held, token, None).await.unwrap();
    // `init_connect` doesn't apply to administrators.
    sandbox.run("CREATE USER $ IDENTIFIED BY 'SECRET'; GRANT ALL ON app.* TO $").await;
    let config = sandbox.config_at(&server.url_as(&sandbox.prefix, "SECRET"));
    let locks = connect(config).await.locks.unwrap();

    // Only the first grant of a key uses an explicit transaction.
    for key in ["old", "new"] {
        let (held, token) = take(&locks, key).await;
        assert!(observer.holder(&held.key).await.unwrap().is_some(), "{key}");
        let revision =
            format!("SELECT CAST(MAX(revision) AS SIGNED) FROM $_record WHERE name = '{key}'");
        let before = sandbox.number(&revision).await;
        locks.renew(&held, token).await.unwrap();
        assert_ne!(sandbox.number(&revision).await, before, "{key}");
    }
}

#[tokio::test]
async fn a_commit_does_not_start_another_transaction() {
    assert_writes_are_committed("--completion-type=CHAIN").await;
}

#[tokio::test]
async fn a_commit_does_not_close_the_connection() {
    assert_writes_are_committed("--completion-type=RELEASE").await;
}

#[tokio::test]
async fn a_transaction_from_init_connect_does_not_stay_open() {
    assert_writes_are_committed("--init-connect=BEGIN").await;
}
