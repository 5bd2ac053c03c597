//! Runs the clients, and compares their verdicts with the table.

use std::env;
use std::process::Command;

use coordinator_servers::CLIENTS_PATH;
use serde_json::Value;

use super::certificates::Certificates;
use super::table::{Case, cases};
use crate::command::binary;

/// Checks a store's column. `serve` starts the server with a certificate, and `clients` returns a case's
/// URL and the native client's command.
pub(super) fn check<S>(
    store: &str,
    files: &Certificates,
    serve: impl Fn(&str) -> S,
    clients: impl Fn(&S, &Case) -> (String, Command),
) {
    let mut wrong = Vec::new();
    for group in cases(store).chunk_by(|a, b| a.server == b.server) {
        let server = serve(group[0].server);
        for case in group {
            let ((url, native), trial) = (clients(&server, case), Trial { files, case });
            let found = [trial.native(native), trial.ours(&url)];
            let title = format!("{store} {} {} {:?}", case.server, case.mode, case.settings);
            println!("{title}: {}", found.each_ref().map(|it| it.0).join("/"));
            for (index, (verdict, output)) in found.into_iter().enumerate() {
                let (client, expected) = (["native", "ours"][index], case.verdicts[index]);
                if ![expected, NOT_RUN].contains(&verdict) {
                    wrong.push(format!(
                        "{title}, {client}: `{verdict}`, not `{expected}`: {output}"
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

const NOT_RUN: &str = "not run";

/// A verdict, and the output that it is based on.
type Verdict = (&'static str, String);

struct Trial<'a> {
    files: &'a Certificates,
    case: &'a Case,
}

impl Trial<'_> {
    fn native(&self, command: Command) -> Verdict {
        if env::var_os(CLIENTS_PATH).is_none() {
            return (NOT_RUN, String::new());
        }
        let (succeeded, output) = self.run(command);
        (if succeeded { "yes" } else { "no" }, output)
    }

    fn ours(&self, url: &str) -> Verdict {
        let mut command = Command::new(binary());
        command.args(["doctor", "--json", "--backend", url]);
        let (_, text) = self.run(command);
        let report: Value = serde_json::from_str(&text).expect(&text);
        let found = |check: &str, levels: &[&str]| -> Vec<&str> {
            let all = report["findings"].as_array().unwrap().iter();
            let all = all.filter(|it| {
                it["check"] == check && levels.iter().any(|level| it["level"] == *level)
            });
            all.map(|it| it["found"].as_str().unwrap()).collect()
        };
        if report["reached"] == false {
            let error = found("connection", &["problem"]).concat();
            let is_unrelated = error.contains("unknown parameter");
            return (if is_unrelated { "error" } else { "no" }, error);
        }
        let protection = found("tls", &["ok", "note"]).concat();
        (if self.is_accurate(&protection) { "yes" } else { "yes, but misreported" }, protection)
    }

    /// Returns whether `doctor` described the connection correctly.
    fn is_accurate(&self, protection: &str) -> bool {
        protection.contains(match (self.case.server, self.case.mode) {
            ("plain", _) | (_, "disable") => "not encrypted",
            (_, "verify-ca") => "but not the host name",
            (_, "verify-full") => "and the host name",
            _ if self.case.settings.is_empty() => "encrypted; verified nothing",
            _ => "encrypted; verified",
        })
    }

    fn run(&self, mut command: Command) -> (bool, String) {
        let path = [CLIENTS_PATH, "PATH"].into_iter().flat_map(env::var);
        let variables = self.case.settings.iter().filter(|it| it.0.starts_with("PG"));
        command
            .current_dir(self.files.folder())
            .env_clear()
            .env("PATH", path.collect::<Vec<_>>().join(":"))
            .env("HOME", self.files.folder())
            .env("SSL_CERT_FILE", "system.crt")
            .envs(variables.copied());
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.success(), text.unwrap())
    }
}
