//! Unconfirmed holders, the missing bus, and credentials on Kubernetes.

use std::fs;
use std::time::Instant;

use coordinator_servers::Kubernetes;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::fixture::{READY, Store, WORKER};
use crate::lab::{MAX_WAIT, Process};

/// Y8.
#[test]
fn short_lived_commands_recover_from_a_fleet_that_stopped_without_releasing() {
    // Without cleanup, only the command under test can record that a lease has expired.
    let Some(store) = Store::kubernetes(&format!("{READY}&cleanup=false")) else {
        return;
    };
    let modes = ["--lock a", "--elect e", "--shards reset --count 1", "--shards resize --count 1"];
    let mut fleet = Vec::from(modes.map(|mode| store.worker(&format!("{mode} --ttl 5s"))));
    fleet.push(store.exec("--every @yearly --name job --ttl 5s", "true"));
    store.eventually("schedules --json", r#""leader":""#);
    assert!(!store.expect("status --json", 0, "").contains("unconfirmed"));
    for process in &fleet {
        process.child.signal(Signal::SIGSTOP);
    }
    for listing in [
        "locks",
        "leaders",
        "leader e",
        "members",
        "shards",
        "owner reset/0",
        "schedules",
        "status",
    ] {
        store.eventually(listing, "unconfirmed");
        store.expect(&format!("{listing} --json"), 0, r#""unconfirmed":true"#);
    }
    store.expect("doctor", 0, "unconfirmed");

    let commands = [
        ("exec --lock a --try true", "(unconfirmed)"),
        ("checkpoint reset reset/0", "is still running"),
        ("resize resize --count 2 --from 0", "resized"),
        ("schedule remove job", "removed"),
    ];
    for (mut process, part) in commands.map(|(words, part)| (store.start(words), part)) {
        process.after(part);
        assert!(process.end().success(), "{}", process.seen);
    }
    store.expect("locks", 0, "no held locks");
}

/// Y10.
#[test]
fn resign_transfer_and_drain_work_without_a_bus() {
    let Some(store) = Store::kubernetes(READY) else {
        return;
    };
    let mut first = store.worker("--elect e --member first --ttl 5m");
    let _bystander = store.worker("--elect other --member bystander --ttl 5m");
    store.expect("transfer e bystander", 1, "is not a candidate");
    store.expect("resign e", 0, "first resigned");
    first.after("working");
    let mut second = store.exec("--elect e --member second --ttl 5m", WORKER);
    store.eventually("members", "second");
    store.expect("transfer e second", 0, "from first to second");
    second.after("working");
    store.expect("drain second", 0, "drained and left");
    assert!(second.end().success(), "{}", second.seen);
    first.after("working");
}

#[test]
fn commands_that_need_a_bus_say_so() {
    let Some(store) = Store::kubernetes(READY) else {
        return;
    };
    store.expect("migrate", 0, "is ready");
    for words in ["bus tail t", "bus publish t 1"] {
        store.expect(words, 1, "message bus, which is unavailable on Kubernetes");
    }
}

#[test]
fn inspection_works_with_a_read_only_role() {
    let Some(server) = Kubernetes::shared() else {
        return;
    };
    let namespace = server.create_namespace().unwrap();
    let store = Store::at(&server.url_of(&namespace), READY);
    let fleet = ["--elect e", "--lock a", "--shards k --count 1"]
        .map(|mode| store.worker(&format!("{mode} --ttl 5m")));
    for process in &fleet {
        process.child.signal(Signal::SIGSTOP);
    }
    let leases = || {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        let list = server.request("GET", &path, "").unwrap();
        let list: Value = serde_json::from_str(&list).unwrap();
        let items = list["items"].as_array().unwrap().iter();
        let names = items.map(|it| it["metadata"]["name"].to_string());
        // The fleet may have been recording its history when it was suspended.
        let names = names.filter(|it| !it.contains("history"));
        names.collect::<Vec<_>>()
    };
    let before = leases();
    store.expect("doctor", 0, "accepted");
    assert_eq!(leases(), before);

    make_read_only(server, &namespace);
    let deadline = Instant::now() + MAX_WAIT;
    while store.start("doctor").end().success() {
        assert!(Instant::now() < deadline, "the Role never took effect");
    }
    let report = store.expect("doctor", 1, "problem rights");
    assert!(report.contains("round-trip"), "{report}");
    for (words, part) in [
        ("leaders --wait-for-store 1m", "ELECTION"),
        ("members", "MEMBER"),
        ("status", "leads e"),
        ("shards", "k"),
        ("locks", "a"),
        ("store", "max_ttl"),
        ("schedules", ""),
        ("history", ""),
        ("checkpoint list", ""),
    ] {
        store.expect(words, 0, part);
    }
    store.start("watch --json").after(r#""member":"#);
    store.start("serve --listen 127.0.0.1:0").after("serving group");
}

#[test]
fn doctor_notices_a_read_only_role_before_the_store_is_initialized() {
    let Some(server) = Kubernetes::shared() else {
        return;
    };
    let namespace = server.create_namespace().unwrap();
    let store = Store::at(&server.url_of(&namespace), READY);
    make_read_only(server, &namespace);
    let deadline = Instant::now() + MAX_WAIT;
    while store.start("doctor").end().success() {
        assert!(Instant::now() < deadline, "the Role was never reported");
    }
    store.expect("doctor", 1, "problem rights");
}

fn make_read_only(server: &Kubernetes, namespace: &str) {
    let role = "metadata: {name: leases}\n\
        rules: [{apiGroups: ['*'], resources: [leases], verbs: [get, list, watch]}]";
    let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/roles/leases");
    server.request("PUT", &path, role).unwrap();
}

#[test]
fn doctor_distinguishes_a_wrong_token_from_a_missing_role() {
    let Some(server) = Kubernetes::shared() else {
        return;
    };
    Store::at(&server.url_of("kube-public"), READY).expect("doctor", 1, "problem rights");
    let store = with_user(server, "stranger", "token: hunter2");
    let text = store.expect("doctor --wait-for-store 10m", 69, "authentication failed");
    assert!(!text.contains("hunter2"), "{text}");
}

#[test]
fn exec_does_not_reap_a_credential_plugin() {
    let Some(server) = Kubernetes::shared() else {
        return;
    };
    let kubeconfig = fs::read_to_string(server.kubeconfig()).unwrap();
    let token = kubeconfig.split_once("token: ").unwrap().1.split('}').next();
    let token = token.unwrap().trim_matches(['\'', '"']);
    let version = "client.authentication.k8s.io/v1";
    let credential =
        json!({ "apiVersion": version, "kind": "ExecCredential", "status": { "token": token } });
    // The background job keeps stdout open, so the plugin exits well before the client waits for it.
    let args = ["-c", r#"sleep 0.3 & echo "$0""#, &credential.to_string()];
    let plugin = json!({ "apiVersion": version, "command": "sh", "args": args });
    let store = with_user(server, "plugin", &format!("exec: {plugin}"));
    store.expect("exec --lock a echo locked", 0, "locked");
}

#[test]
fn a_kubeconfig_list_may_include_missing_files() {
    let Some(server) = Kubernetes::shared() else {
        return;
    };
    let store = Store::at("kubernetes:", READY);
    let valid = format!("missing::{}", server.kubeconfig().display());
    for (list, part) in [(&*valid, "is ready"), ("missing", "cannot read the kubeconfig")] {
        let mut command = store.command("migrate");
        command.env("KUBECONFIG", list);
        Process::start(command).after(part);
    }
}

fn with_user(server: &Kubernetes, name: &str, user: &str) -> Store {
    let path = server.write_kubeconfig(name, "default", user).unwrap();
    Store::at(&format!("kubernetes:?kubeconfig={}", path.display()), READY)
}

#[test]
fn the_api_server_accepts_the_sample_manifests() {
    let Some(cluster) = Kubernetes::shared() else {
        return;
    };
    let namespace = cluster.create_namespace().unwrap();
    let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/deploy");
    for file in ["cron.yaml", "leader.yaml"] {
        let text = fs::read_to_string(format!("{samples}/{file}")).unwrap();
        for object in text.split("---\n") {
            let field = |name| object.lines().find_map(|it| it.strip_prefix(name)).unwrap();
            let (version, kind) = (field("apiVersion: "), field("kind: ").to_lowercase());
            let root = if version == "v1" { "api" } else { "apis" };
            let path = format!("/{root}/{version}/namespaces/{namespace}/{kind}s");
            let create = |body: &str| {
                cluster.request("POST", &format!("{path}?fieldValidation=Strict"), body)
            };
            assert!(create(&format!("{object}unknown: 1\n")).is_err());
            create(object).unwrap();
        }
    }
}
