//! The meaning of a server's error codes, for all client libraries.

use std::fmt;

use coordinator_backend_kit::{LoginRefused, StoreError};
use coordinator_core::{BoxError, ErrorKind};

use crate::endpoint::Host;
use crate::error::ConnectError;
use crate::store_error::{OtherMaxTtl, Redirect, denied};

/// Errors that had no effect and may pass, or not occur on another server, by their codes or the
/// beginnings of their texts; and what to do about them.
const TRANSIENT_ERRORS: [(&str, &str); 11] = [
    (
        "max number of clients",
        "the server has no connection left: raise `maxclients`, or close some",
    ),
    (
        "READONLY",
        "the server is a read-only replica: connect to the primary",
    ),
    ("LOADING", "the server still loads its data: try again"),
    (
        "MASTERDOWN",
        "the replica has lost its primary: connect to the primary",
    ),
    ("CLUSTERDOWN", "the cluster is down"),
    ("TRYAGAIN", "the cluster moves the keys"),
    ("BUSY", "a script runs for too long: see `SCRIPT KILL`"),
    (
        "NOREPLICAS",
        "too few replicas are in reach for `min-replicas-to-write`: start them, or look at the network between",
    ),
    (
        "MISCONF",
        "the server cannot save its data, and refuses writes: look at its disk and its log",
    ),
    ("OOM", "the server's memory is used up: raise `maxmemory`"),
    (
        "UNKILLABLE",
        "a script runs for too long, and has written already: wait, or `SHUTDOWN NOSAVE`",
    ),
];

/// Parts of the errors by which a server refuses a new connection until somebody changes something;
/// and what to do about them.
const CONNECT_ADVICE: [(&str, &str); 3] = [
    (
        "protected mode",
        "it has no password, so it admits only programs on its own machine: set one there (`requirepass`), and write it in the URL",
    ),
    (
        "DB index",
        "it has no database of the number in the URL: write a lower one, or raise `databases`",
    ),
    (
        "unknown command SELECT",
        "it has no databases: leave the number out of the URL, and if it is a Sentinel, write `redis-sentinel://`",
    ),
];

/// Classifies an error by its code, if that is known. Also returns whether to close the connection.
pub(super) fn classify(
    code: &str,
    detail: &str,
    whole: &dyn fmt::Display,
) -> Option<(StoreError, bool)> {
    let (code, detail) = script_error(detail).unwrap_or((code, detail));
    if let Some(redirect) = redirect(code, detail) {
        return Some((StoreError::unavailable(redirect), false));
    }
    if code == "OTHERTTL" {
        let stored = OtherMaxTtl(detail.to_owned());
        return Some((StoreError::rejected(stored), false));
    }
    // A service may end a session whose token has expired. The next connection logs in again.
    if matches!(code, "WRONGPASS" | "NOAUTH") {
        return Some((
            StoreError::unavailable(LoginRefused::new(whole.to_string())),
            true,
        ));
    }
    if is_denial(code, detail) {
        return Some((denied(whole.to_string()), false));
    }
    let is_it = |known: &str| known == code || detail.starts_with(known);
    let (_, advice) = TRANSIENT_ERRORS.iter().find(|(known, _)| is_it(known))?;
    // A fail-over made the server a replica: the next connection may find the primary.
    let is_broken = code == "READONLY";
    let error = StoreError::unavailable(format!("{advice} ({whole})"));
    Some((error, is_broken))
}

/// The code and text of an error within a script. Servers before version 7 embed them in another
/// message: `ERR Error running script (call to f_6b…): @user_script:3: @user_script: 3: -READONLY
/// You can't write against a read only replica.`
fn script_error(detail: &str) -> Option<(&str, &str)> {
    let said = detail.strip_prefix("Error running script")?;
    let (_, said) = said.rsplit_once("@user_script: ")?;
    let (_, said) = said.split_once(": ")?;
    let said = said.strip_prefix('-').unwrap_or(said);
    Some(said.split_once(' ').unwrap_or((said, "")))
}

/// Parses `MOVED 3999 host:port` and `ASK 3999 host:port`. Without a host, the one that was asked
/// is meant, with another port.
fn redirect(code: &str, detail: &str) -> Option<Redirect> {
    let once = match code {
        "MOVED" => false,
        "ASK" => true,
        _ => return None,
    };
    let (slot, at) = detail.split_once(' ')?;
    let host = at.rsplit_once(':').and_then(|(name, port)| {
        let port = port.parse().ok()?;
        // The server does not know the host name.
        (name != "?").then(|| Host::Tcp(name.to_owned(), port))
    });
    let slot = slot.parse().ok()?;
    Some(Redirect { slot, host, once })
}

/// Whether the user is unknown or lacks a right. For a command in a script, servers before 7.4 say
/// so without a code.
fn is_denial(code: &str, detail: &str) -> bool {
    is_refusal(code)
        || detail.starts_with("The user executing the script can't")
        || detail.starts_with("user executing the script can't")
        || detail.starts_with("ACL failure in script")
}

/// Whether the server refuses the user, by the code alone.
fn is_refusal(code: &str) -> bool {
    matches!(code, "WRONGPASS" | "NOAUTH" | "NOPERM")
}

/// Converts an error that may begin with a code into the reason why there is no connection.
pub(super) fn connect_error(
    host: String,
    code: &str,
    detail: &str,
    source: BoxError,
) -> ConnectError {
    if is_refusal(code) {
        return ConnectError::Refused { host, source };
    }
    if let Some((error, _)) = classify(code, detail, &source)
        && error.kind() == ErrorKind::Unavailable
    {
        let source = error.into_cause();
        return ConnectError::Unusable { host, source };
    }
    if !code.is_empty() {
        return declined(host, code, detail);
    }
    #[cfg(feature = "tls")]
    if let Some(advice) = super::tls::advice(&source.to_string()) {
        return ConnectError::Tls {
            host,
            advice,
            source,
        };
    }
    ConnectError::Unreachable { host, source }
}

/// The error for a server that refuses a new connection for good.
fn declined(host: String, code: &str, detail: &str) -> ConnectError {
    // Versions differ in how they quote a command's name.
    let plain = detail.replace(['`', '\''], "");
    if plain.starts_with("unknown command HELLO") {
        return without_hello();
    }
    if plain.contains("not allowed in cluster mode") {
        return ConnectError::cluster_node(host);
    }
    let known = CONNECT_ADVICE.iter().find(|(part, _)| plain.contains(part));
    // A server in protected mode goes on with advice for its operator.
    let (first_sentence, _) = detail.split_once(". ").unwrap_or((detail, ""));
    ConnectError::Declined {
        host,
        answer: format!("{code} {first_sentence}"),
        advice: known.map_or(
            "check that it is Redis 6.2 or later, and not a proxy without some of its commands",
            |(_, advice)| advice,
        ),
    }
}

/// The error for a server that does not know `HELLO`, and so does not tell its version.
pub(super) fn without_hello() -> ConnectError {
    ConnectError::TooOld {
        found: "5 or older (it does not know `HELLO`)".to_owned(),
    }
}

/// The beginning of an error for an unknown command, if the command's arguments follow. Those of
/// `HELLO` contain the password.
pub(super) fn before_arguments(text: &str) -> Option<&str> {
    let (said, _) = text.split_once(", with args beginning with")?;
    Some(said)
}

/// The error for a server that closes the connection at once.
pub(super) fn broken_off(host: String, error: BoxError) -> ConnectError {
    match connect_error(host, "", "", error) {
        ConnectError::Unreachable { host, source } => ConnectError::BrokenOff { host, source },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store_error::is_denied;

    #[test]
    fn a_redirection_without_a_host_means_the_one_that_was_asked() {
        let asked = Host::Tcp("here".to_owned(), 7001);
        for (detail, host) in [
            ("3999 :7002", Some(Host::Tcp("here".to_owned(), 7002))),
            ("3999 there:7002", Some(Host::Tcp("there".to_owned(), 7002))),
            ("3999 ?:7002", None),
        ] {
            let to = redirect("ASK", detail).map(|to| to.with_default_host(Some(&asked)));
            let (slot, once) = (3999, true);
            assert_eq!(to, Some(Redirect { slot, host, once }), "{detail}");
        }
    }

    #[test]
    fn a_refused_connection_tells_what_the_server_says_and_passes_only_if_that_does() {
        let denied = "Redis is running in protected mode because protected mode is enabled and no password is set for \
                      the default user. In this mode connections are only accepted from the loopback interface. If";
        for (code, detail, is_transient, parts) in [
            (
                "DENIED",
                denied,
                false,
                ["DENIED Redis is", "`requirepass`"],
            ),
            (
                "ERR",
                "DB index is out of range",
                false,
                ["DB index is", "`databases`"],
            ),
            (
                "ERR",
                "invalid DB index",
                false,
                ["invalid DB index", "`databases`"],
            ),
            (
                "ERR",
                "unknown command `SELECT`",
                false,
                ["SELECT", "`redis-sentinel://`"],
            ),
            (
                "ERR",
                "unknown command 'HELLO'",
                false,
                ["`HELLO`", "too old"],
            ),
            (
                "ERR",
                "SELECT is not allowed in cluster mode",
                false,
                ["cluster", "`redis-cluster://`"],
            ),
            (
                "NOPROTO",
                "unsupported protocol version",
                false,
                ["NOPROTO unsupported", "proxy"],
            ),
            (
                "ERR",
                "max number of clients reached",
                true,
                ["max number", "`maxclients`"],
            ),
            (
                "LOADING",
                "Redis is loading",
                true,
                ["LOADING", "try again"],
            ),
        ] {
            let whole = format!("{code} {detail}");
            let error = connect_error("h".to_owned(), code, detail, whole.into());
            let text = coordinator_core::with_causes(&error);
            assert_eq!(error.is_transient(), is_transient, "{text}");
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
            assert!(
                !text.contains("cannot reach") && !text.contains("In this mode"),
                "{text}"
            );
        }
        let silent = connect_error("h".to_owned(), "", "", "no route to host".into());
        assert!(
            matches!(silent, ConnectError::Unreachable { .. }),
            "{silent:?}"
        );
    }

    #[test]
    fn the_arguments_of_an_unknown_command_are_cut_off() {
        for said in ["unknown command `HELLO`", "unknown command 'HELLO'"] {
            let text =
                format!("{said}, with args beginning with: `3`, `AUTH`, `default`, `secret`, ");
            assert_eq!(before_arguments(&text), Some(said));
            assert_eq!(before_arguments(said), None);
        }
    }

    /// These are the texts of Redis 6.2.14, Redis 7.0.15 and Valkey 9.1.2.
    #[test]
    fn an_error_in_a_script_means_the_same_in_each_version() {
        let before_7 = |said: &str| {
            let at = "call to f_7ea1e4d844c3724e938f6b11b48c042d2b978755";
            format!("Error running script ({at}): @user_script:1: @user_script: 1: {said}")
        };
        for said in [
            "READONLY You can't write against a read only replica.",
            "OOM command not allowed when used memory > 'maxmemory'.",
            "NOREPLICAS Not enough good replicas to write.",
        ] {
            let (code, detail) = said.split_once(' ').expect("a code");
            let old = before_7(&format!("-{said}"));
            for (code, detail) in [(code, detail), ("ERR", &old)] {
                let (error, ends) = classify(code, detail, &said).expect(said);
                assert_eq!(error.kind(), ErrorKind::Unavailable, "{said}");
                assert_eq!(ends, said.starts_with("READONLY"), "{said}");
            }
        }
        let denied = "The user executing the script can't run this command or subcommand";
        let by_valkey =
            "ACL failure in script: User u has no permissions to run the 'hset' command";
        for said in [denied, by_valkey, &before_7(denied)] {
            let found = classify("ERR", said, &said);
            assert!(
                matches!(&found, Some((error, false)) if is_denied(error)),
                "{said}: {found:?}"
            );
        }
    }
}
