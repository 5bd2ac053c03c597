//! A security setting is applied or reported. These warnings need no server; `tls_parity` has the rest.

use std::fs;
use std::process::Command;

use coordinator_servers::Port;
use serde_json::Value;
use tempfile::TempDir;

use crate::command::binary;

struct Machine {
    home: TempDir,
    closed: Port,
}

impl Machine {
    fn new() -> Self {
        let (home, closed) = (tempfile::tempdir().unwrap(), Port::free().unwrap());
        Self { home, closed }
    }

    fn expand(&self, text: &str) -> String {
        let address = format!("127.0.0.1:{}", self.closed.number());
        text.replace("HOST", &address).replace('~', self.home.path().to_str().unwrap())
    }

    fn run(&self, arguments: &str, variable: &str) -> String {
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", self.home.path());
        command.envs(variable.split_once('='));
        let output = command.args(self.expand(arguments).split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn warnings(&self, url: &str, variable: &str) -> Vec<String> {
        let text = self.run(&format!("doctor --json --backend {url}"), variable);
        let report: Value = serde_json::from_str(&text).expect(&text);
        let findings = report["findings"].as_array().unwrap().iter();
        let warnings = findings.filter(|it| it["check"] == "tls" && it["level"] == "warning");
        warnings.map(|it| it["found"].as_str().unwrap().into()).collect()
    }

    /// Asserts one warning in `doctor` and in the log. With `tls_strict`, there is only the `error`.
    #[track_caller]
    fn assert_warns(&self, url: &str, variable: &str, words: &str, error: &str) {
        let warnings = self.warnings(url, variable);
        assert!(
            matches!(&warnings[..], [one] if one.contains(words)),
            "{url} {variable}: {warnings:?}"
        );
        let log = self.run(&format!("store --backend {url}"), variable);
        assert_eq!(log.matches(&warnings[0]).count(), 1, "{log}");
        assert!(log.contains(APPLIED) && !log.contains("hunter2"), "{log}");
        let log = self.run(&format!("store --backend {url}&tls_strict=true"), variable);
        assert!(log.contains(error) && !log.contains("`tls_strict=true`"), "{log}");
    }
}

/// The command got as far as the closed port.
const APPLIED: &str = "cannot connect";
const REJECTED: &str = "`tls_strict` forbids";

#[test]
fn libpqs_variables_and_files_are_reported() {
    let machine = Machine::new();
    for (variable, error) in [
        ("PGSSLMODE=require", APPLIED),
        ("PGREQUIRESSL=1", APPLIED),
        ("PGCHANNELBINDING=require", APPLIED),
        ("PGSSLROOTCERT=missing.pem", "missing.pem"),
        ("PGSSLCRL=revoked.pem", REJECTED),
        ("PGREQUIREAUTH=scram-sha-256", REJECTED),
        ("PGGSSENCMODE=require", REJECTED),
        ("PGSSLMINPROTOCOLVERSION=TLSv1.3", REJECTED),
    ] {
        let (name, _) = variable.split_once('=').unwrap();
        machine.assert_warns("postgres://app@HOST/app?", variable, name, error);
    }
    let folder = machine.home.path().join(".postgresql");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("root.crt"), "").unwrap();
    let url = "postgres://app@HOST/app?sslmode=require";
    machine.assert_warns(url, "", "root.crt", "no certificates");
}

#[test]
fn variables_that_would_change_nothing_are_not_reported() {
    let machine = Machine::new();
    for (query, variable) in [
        ("", "PGSSLMODE=prefer"),
        ("", "PGSSLMODE="),
        ("", "PGGSSENCMODE=disable"),
        ("sslmode=require", "PGSSLMODE=verify-full"),
        ("sslmode=disable", "PGSSLROOTCERT=ca.pem"),
        ("host=~", "PGSSLMODE=verify-full"),
    ] {
        let warnings = machine.warnings(&format!("postgres://app@HOST/app?{query}"), variable);
        assert!(warnings.is_empty(), "{query} {variable}: {warnings:?}");
    }
}

#[test]
fn parameters_that_promise_too_much_are_reported() {
    let machine = Machine::new();
    machine.assert_warns("rediss+unix://~/socket?", "", "`rediss`", REJECTED);
    let twice = "rediss://HOST?tls_verify=none&tls_verify=full";
    machine.assert_warns(twice, "", "second", REJECTED);
    #[cfg(feature = "mysql")]
    for query in ["ssl-ca=ca.pem", "ssl-mode=verify_ca"] {
        machine.assert_warns(&format!("mysql://app@HOST/app?{query}"), "", "`ssl-ca`", APPLIED);
    }
    let report = machine.run("doctor --backend sqlite:~/db?tls_strict=true", "");
    assert!(report.contains("not needed for a local file"), "{report}");
}

#[cfg(feature = "kubernetes")]
#[test]
fn credentials_for_a_plaintext_api_server_are_reported() {
    let (machine, url) = (Machine::new(), "kubernetes:?kubeconfig=~/config");
    let write = |user: &str| {
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'http://HOST'}}}}]\n\
             users: [{{name: u, user: {{{user}}}}}]"
        );
        fs::write(machine.home.path().join("config"), machine.expand(&text)).unwrap();
    };
    for user in ["token: hunter2", "username: app, password: hunter2"] {
        write(user);
        machine.assert_warns(url, "", "unencrypted", REJECTED);
    }
    // This is how `kubectl proxy` is used.
    write("");
    assert_eq!(machine.warnings(url, ""), [""; 0]);
}
