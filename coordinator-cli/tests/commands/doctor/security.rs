//! A security setting is applied or rejected. `tls_parity` compares certificates and modes.

use std::fs;
use std::process::Command;

use coordinator_servers::Port;
use tempfile::TempDir;

use crate::command::binary;
use crate::postgres::start_postgres;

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

    fn write(&self, name: &str, text: &str) {
        let path = self.home.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, self.expand(text)).unwrap();
    }

    fn run(&self, arguments: &str, variables: &str) -> String {
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", self.home.path());
        command.envs(variables.split(' ').filter_map(|it| it.split_once('=')));
        let output = command.args(self.expand(arguments).split(' ')).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Asserts what `doctor` and other commands print. `tls_strict` must make no difference.
    #[track_caller]
    fn assert_prints(&self, url: &str, variables: &str, words: &str) {
        for (command, suffix) in
            [("doctor", ""), ("store", "&tls_strict=true"), ("members", "&tls_strict=false")]
        {
            let text = self.run(&format!("{command} --backend {url}{suffix}"), variables);
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(text.contains(words) && !text.contains("hunter2"), "{url} {variables}: {text}");
        }
    }
}

/// The command got as far as the closed port.
const ACCEPTED: &str = "cannot connect";

#[test]
fn libpqs_variables_keep_the_password_from_a_server_without_tls() {
    let Some(server) = start_postgres(&[]) else { return };
    let (machine, url) = (Machine::new(), server.url() + "?");
    machine.write(".postgresql/root.crt", "");
    machine.write(".postgresql/postgresql.key", "");
    for variables in [
        "",
        "PGSSLMODE=",
        "PGSSLMODE=prefer",
        "PGSSLMODE=disable PGSSLROOTCERT=ca.pem",
        "PGSSLCERT=/nonexistent/postgresql.crt",
        "PGGSSENCMODE=disable",
    ] {
        let text = machine.run(&format!("migrate --backend {url}"), variables);
        assert!(text.contains("`coordinator`") && !text.contains("TLS"), "{variables}: {text}");
    }

    let machine = Machine::new();
    for variable in ["PGSSLMODE=require", "PGREQUIRESSL=1"] {
        machine.assert_prints(&url, variable, "does not support TLS");
    }
    machine.assert_prints(&url, "PGSSLMODE=verify-full", "cannot establish a TLS connection");
    machine.assert_prints(&format!("{url}tls=true"), "", "cannot establish a TLS connection");
    machine.assert_prints(&url, "PGCHANNELBINDING=require", "channel binding");
}

#[test]
fn libpqs_other_settings_are_applied_or_rejected() {
    let (machine, url) = (Machine::new(), "postgres://app@HOST/app?");
    machine.assert_prints(url, "PGSSLROOTCERT=missing.pem", "missing.pem");
    for variable in [
        "PGSSLCRL=revoked.pem",
        "PGREQUIREAUTH=scram-sha-256",
        "PGGSSENCMODE=require",
        "PGSSLMINPROTOCOLVERSION=TLSv1.3",
    ] {
        let (name, _) = variable.split_once('=').unwrap();
        machine.assert_prints(url, variable, &format!("{name} sets"));
    }
    for (query, variable) in [
        ("sslmode=require", "PGSSLMODE=verify-full"),
        ("", "PGSSLCERT=/dev/null PGSSLKEY=/dev/null"),
        ("sslmode=disable", "PGSSLROOTCERT=missing.pem"),
        ("host=~", "PGSSLMODE=verify-full PGSSLROOTCERT=missing.pem"),
    ] {
        machine.assert_prints(&format!("{url}{query}"), variable, ACCEPTED);
    }
    machine.write(".postgresql/root.crt", "");
    machine.assert_prints(&format!("{url}sslmode=require"), "", "no certificates");
}

#[test]
fn contradictory_redis_parameters_are_rejected() {
    let machine = Machine::new();
    machine.assert_prints("rediss+unix://~/socket?", "", "not available on a Unix socket");
    machine.assert_prints("rediss://HOST?tls_verify=none&tls_verify=full", "", "contradict");
}

#[test]
fn sqlite_needs_no_tls() {
    let report = Machine::new().run("doctor --backend sqlite:~/db?tls_strict=true", "");
    assert!(report.contains("not needed for a local file"), "{report}");
}

/// Prisma uses `sslcert` for the CA.
#[cfg(feature = "mysql")]
#[test]
fn a_ca_in_mysqls_sslcert_is_rejected_before_connecting() {
    let machine = Machine::new();
    let certificate = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    machine.write("ca.pem", certificate);
    machine.write("both.pem", &format!("{certificate}-----BEGIN PRIVATE KEY-----\n"));
    let url = |file| format!("mysql://app@HOST/app?sslcert=~/{file}");
    for file in ["ca.pem", "missing.pem", "ca.pem&sslaccept=strict"] {
        machine.assert_prints(&url(file), "", "for the server's CA certificate, use `ssl-ca`");
    }
    machine.assert_prints(&url("both.pem"), "", ACCEPTED);
}

#[cfg(feature = "kubernetes")]
#[test]
fn credentials_for_a_plaintext_api_server_are_rejected() {
    let (machine, url) = (Machine::new(), "kubernetes:?kubeconfig=~/config");
    let write = |user: &str| {
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'http://HOST'}}}}]\n\
             users: [{{name: u, user: {{{user}}}}}]"
        );
        machine.write("config", &text);
    };
    for user in ["token: hunter2", "username: app, password: hunter2"] {
        write(user);
        machine.assert_prints(url, "", "would go unencrypted");
    }
    // This is how `kubectl proxy` is used.
    write("");
    machine.assert_prints(url, "", ACCEPTED);
}
