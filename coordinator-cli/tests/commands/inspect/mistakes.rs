//! Error messages for common mistakes.

use std::time::Duration;

use crate::inspect::fixture::{Fleet, ODD_NAME, with_timeout};
use crate::lab::Lab;
use crate::postgres::{psql, start_postgres};

/// Each command's expected exit code and message for an empty group.
pub(crate) const COMMANDS: [(&str, i32, &str); 26] = [
    ("leaders", 0, "no leaders (check --group"),
    ("members", 0, "no members (check --group"),
    ("shards", 0, "no shards (check --group"),
    ("locks", 0, "no held locks (check --group"),
    ("schedules", 0, "no schedules (check --group"),
    ("history", 0, "keep_history()"),
    ("why 0", 1, "no keyspaces (check --group"),
    ("watch orders --json", 1, "no keyspace `orders` (check --group"),
    ("resign x", 1, "no leader of `x` (check --group"),
    ("transfer x a", 1, "no leader of `x` (check --group"),
    ("drain a", 1, "no live member `a` (check --group"),
    ("status", 0, "0 members"),
    ("items", 0, "no items (check --group"),
    ("owner 0", 1, "no keyspaces (check --group"),
    ("leader x", 1, "no leader of `x` (check --group"),
    ("controls", 0, "no controls (check --group"),
    ("cordon a --force", 1, "no shards or items (check --group"),
    ("uncordon a", 1, "no member `a` (check --group"),
    ("pin 0 a", 1, "no keyspaces (check --group"),
    ("unpin 0", 1, "no keyspaces (check --group"),
    ("freeze", 1, "no shards or items (check --group"),
    ("unfreeze", 0, "no freezes (check --group"),
    ("resize x --count 2 --from 0", 1, "no keyspace `x` (check"),
    ("checkpoint list", 0, "no checkpoints (check --group"),
    ("checkpoint show 0", 1, "no keyspaces (check --group"),
    ("checkpoint reset 0", 1, "no keyspaces (check --group"),
];

#[tokio::test]
async fn an_empty_group_is_explained() {
    let fleet = Fleet::new();
    for (line, code, part) in COMMANDS {
        fleet.assert_output(line, code, part).await;
    }
    fleet.assert_output("migrate", 0, "").await;
    assert_eq!(fleet.assert_output("leaders --json", 0, "").await, "[]\n");
}

#[tokio::test]
async fn every_command_has_examples_and_rejects_a_bad_url_or_empty_group() {
    let fleet = Fleet::new();
    let others = ["bus tail x", "bus publish x y", "serve --listen 0"];
    for line in COMMANDS.map(|it| it.0).into_iter().chain(others) {
        fleet.assert_output(&format!("{line} --help"), 0, "Examples:").await;
        fleet.assert_output(&format!("{line} --group="), 1, "name must not be empty").await;
        let line = format!("{line} --backend postgers://me:secret@localhost/db");
        assert!(
            !fleet
                .assert_output(&line, 69, "coordinator: invalid store URL")
                .await
                .contains("secret")
        );
    }
}

#[test]
fn a_store_setting_that_does_not_parse_is_never_quoted() {
    let lab = Lab::new();
    lab.expect("migrate", 0, "");
    for setting in [
        r#"{"username":"app","password":"s3cret"}"#,
        r#"{"password":"s3cret","url":"redis://db"}"#,
        "s3cret",
        "app/s3cret@db",
        "DATABASE_URL=postgres://app:s3cret@db/app",
        "database_url=postgres://app:s3cret@db/app",
        "prisma+postgres://db/?api_key=s3cret",
        "redis-cli -a s3cret -u redis://db",
        "redis.example.com:6380,token=s3cret",
        "postgres+s3cret x://db",
        "postgres://app:s3cret/app",
        "postgres://db/app?api_key=s3cret",
        "postgres://db/app?token:s3cret",
        "postgres://db/app?sslmode=require;token=s3cret",
        "postgres://db/app?schema=app;token=s3cret",
        "host=db token=s3cret",
        "redis://db?token=s3cret",
        "redis://db?namespace=app token=s3cret",
        "mysql://db/app?token=s3cret",
        "sqlite:fleet.db?key=s3cret",
        "sqlite:fleet.db\nDB=postgres://app:s3cret@db/app",
        "kubernetes:?token=s3cret",
    ] {
        for words in ["status --backend", "doctor --backend", "doctor --json --backend", "move"] {
            let output = lab.command(words).arg(setting).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert_eq!(output.status.code(), Some(69), "{words} {setting}: {text}");
            assert!(!text.contains("s3cret"), "{words} {setting}: {text}");
        }
    }
    for misplaced in [r#"{"password":"s3cret"}"#, "TOKEN=s3cret", "prisma://db/?key=s3cret"] {
        for (words, code) in [("migrate", 2), ("exec --lock a --", 127)] {
            let text = lab.expect(&format!("{words} {misplaced}"), code, "***");
            assert!(!text.contains("s3cret"), "{text}");
        }
    }
}

/// Asserts that each command rejects the setting with these words, and doesn't quote it.
fn assert_explained(lab: &Lab, setting: &str, explanation: &str) {
    for words in ["status --backend", "doctor --json --backend", "move"] {
        let output = lab.command(words).arg(setting).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(69), "{words} {setting}: {text}");
        assert!(
            text.contains(explanation) && !text.contains("s3cret"),
            "{words} {setting}: {text}"
        );
        assert!(!text.contains("`key=value`"), "{words} {setting}: {text}");
    }
}

#[test]
fn a_common_mistake_in_a_store_url_is_described() {
    let lab = Lab::new();
    lab.expect("migrate", 0, "");
    for (setting, explanation) in [
        ("${s3cret}", "unexpanded variable"),
        ("\"postgres://app:s3cret@db/app\"", "remove the quotes"),
        (" postgres://app:s3cret@db/app", "starts with a space"),
        ("s3cret.db", "put `sqlite:` before it"),
        ("jdbc:postgresql://db/app?password=s3cret", "remove the `jdbc:` prefix"),
        ("app:s3cret@db/app", "doesn't start with a supported scheme"),
        ("/run/secrets/s3cret", "doesn't start with a supported scheme"),
        ("redis://:s3cret@127.0.0.1:1 ", "ends with a space"),
        ("redis://:s3cret@127.0.0.1:1/0\n", "ends with a space"),
        ("postgres://app:s3cret@127.0.0.1:1 ", "ends with a space"),
    ] {
        assert_explained(&lab, setting, explanation);
    }
}

#[test]
fn a_password_after_a_mistyped_separator_is_rejected_before_connecting() {
    let lab = Lab::new();
    lab.expect("migrate", 0, "");
    let port = coordinator_servers::Port::free().unwrap();
    for setting in [
        #[cfg(feature = "mysql")]
        "mysql://root@HOST/app&password=s3cret",
        #[cfg(feature = "mysql")]
        "mysql://HOST/app?socket=missing;password=s3cret",
        #[cfg(feature = "kubernetes")]
        "kubernetes:?kubeconfig=missing;password=s3cret",
        "postgres://HOST/app&PASSWORD=s3cret",
        "postgres://HOST/app?user=app;pwd=s3cret",
        "postgres://HOST/app?sslmode=verify-full&sslrootcert=missing?password=s3cret",
        "postgres://HOST/app-password=s3cret",
        "postgres://HOST/app?options=-cstatement_timeout=5000?password=s3cret",
        "postgres://HOST/app?options[statement_timeout]=5000?password=s3cret",
        "host=/missing options= password=s3cret",
        "host=/missing;password=s3cret",
        "redis-sentinel://HOST/main&password=s3cret",
        "redis+unix:///missing&password=s3cret",
    ] {
        let setting = setting.replace("HOST", &format!("127.0.0.1:{}", port.number()));
        assert_explained(&lab, &setting, "contains a password parameter");
    }
    assert_explained(&lab, "sqlite:fleet.db&password=s3cret", "has no password");
}

#[test]
fn text_that_only_resembles_a_password_is_accepted_but_not_shown() {
    let Some(server) = start_postgres(&[]) else {
        return;
    };
    let lab = Lab::new();
    let address = server.address();
    psql(&server, r#"create role "team:etl" superuser login password 'pw'"#);
    let query = "application_name=etl-pass=2&options=-c%20app.password=1";
    let url = format!("postgres://team%3Aetl:pw@{address}/postgres?{query}");
    let output = lab.command("migrate --backend").arg(url).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    // The server truncates a long name.
    for secret in ["s3cret".to_owned(), "s3cret".repeat(30)] {
        let url = format!("postgres://root%3A{secret}@{address}/postgres?password=wrong");
        for words in ["status --backend", "doctor --backend"] {
            let text = format!("{:?}", lab.command(words).arg(&url).output().unwrap());
            assert!(text.contains("root:***") && !text.contains("s3cret"), "{text}");
        }
    }
}

#[tokio::test]
async fn wrong_arguments_are_explained() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let serve = format!("serve --listen {}", taken.local_addr().unwrap());
    for (line, code, part) in [
        ("shards order", 1, "choose from: orders"),
        ("schedules nightly", 1, "no schedule `nightly`"),
        ("history order", 0, "no matching entries"),
        ("why orders", 2, "such as orders/17"),
        ("why orders/abc", 2, "not a shard number"),
        ("checkpoint show order/abc", 2, "choose from: orders"),
        ("checkpoint reset orders/70000", 2, "not a shard number"),
        ("why orders/4", 1, "has 4 shards, numbered from 0"),
        ("watch", 1, "use --json"),
        ("resign a", 1, "choose from: scheduler"),
        ("resign scheduler --timeout soon", 2, "--timeout"),
        ("transfer scheduler z", 1, "choose from: a"),
        ("drain z", 1, "choose from: a"),
        ("checkpoint reset 0", 1, "cannot reset orders/0 while a owns it"),
        ("bus tail x --oldest", 1, "durable"),
        ("bus publish", 2, "<TOPIC>"),
        ("serve --listen 127.0.0.1", 2, "a port or IP:PORT"),
        (&serve, 1, "use --listen"),
    ] {
        fleet.assert_output(line, code, part).await;
    }
}

#[tokio::test]
async fn unsuccessful_requests_are_reported_and_revoke_nothing() {
    let fleet = Fleet::new();
    let _a = fleet.worker("a").await;
    let plain =
        fleet.builder("plain").drain_timeout(Duration::from_secs(600)).start().await.unwrap();
    let term = plain.election("slow").campaign().await.unwrap();
    for (line, code, part) in [
        ("drain plain --timeout 1s", 1, "drain_on_request()"),
        ("resign slow --timeout 1s", 1, "plain is still the leader"),
        ("transfer scheduler plain", 1, "`plain` is not a candidate"),
        ("resign scheduler", 0, "was reelected"),
        ("leaders", 0, "slow plain"),
        ("history slow", 0, "no matching entries"),
    ] {
        fleet.assert_output(line, code, part).await;
    }
    assert!(term.token().is_ok());
}

#[tokio::test]
async fn control_characters_are_escaped_and_a_closed_pipe_is_not_an_error() {
    let fleet = Fleet::new();
    let _node = fleet.worker(ODD_NAME).await;
    for line in ["leaders", "members", "members --json", "shards", "history", "why 0"] {
        let text = fleet.assert_output(line, 0, "<img src=x>").await;
        assert!(!text.contains(['\x1b', '\u{9b}', '\t']), "{text:?}");
        let (_, closed) = std::io::pipe().unwrap();
        assert!(
            with_timeout(fleet.command(line).stdout(closed).spawn().unwrap().wait())
                .await
                .unwrap()
                .success()
        );
    }
    let error = fleet.assert_output("checkpoint reset 0", 1, "<img src=x>").await;
    assert!(!error.contains('\x1b'), "{error:?}");
}
