//! Generates member names that tell an operator where to find the process.

use coordinator_core::MemberId;

/// The limits on documents and frames assume that generated names are no longer than this.
const MAX_BYTES: usize = 43;
/// How much of the end of a long host name is kept. That is where a pod's differs from its replicas'.
const TAIL_BYTES: usize = 10;
const ELLIPSIS: &str = "..";

/// Returns `HOST-PID-RANDOM`. Containers can share the first two parts, as can one process's nodes.
pub(crate) fn of_this_process(random: u32) -> MemberId {
    name(&host_name(), std::process::id(), random).into()
}

/// Returns the machine's name in a form that a member name can start with.
pub fn host_name() -> String {
    plain(&hostname::get().unwrap_or_default().to_string_lossy())
}

/// Operators pass names to commands, where they must not need quotes or look like flags.
fn plain(host: &str) -> String {
    let is_plain = |it: &char| it.is_ascii_alphanumeric() || "-_.".contains(*it);
    let plain: String = host.chars().filter(is_plain).collect();
    match plain.trim_start_matches(['-', '.']) {
        "" => "member".to_owned(),
        host => host.to_owned(),
    }
}

fn name(mut host: &str, pid: u32, random: u32) -> String {
    let suffix = format!("-{pid}-{random:08x}");
    let room = MAX_BYTES - suffix.len();
    if host.len() > room {
        host = host.split_once('.').map_or(host, |(first_label, _)| first_label);
    }
    match host.len() {
        length if length <= room => format!("{host}{suffix}"),
        length => {
            let head = &host[..room - ELLIPSIS.len() - TAIL_BYTES];
            let tail = &host[length - TAIL_BYTES..];
            format!("{head}{ELLIPSIS}{tail}{suffix}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_name_gives_a_short_and_plain_name() {
        for (host, pid, expected) in [
            ("web-1", 42, "web-1-42"),
            ("10.0.0.5", 42, "10.0.0.5-42"),
            ("ip-10-0-0-5.eu-central-1.compute.internal", 42, "ip-10-0-0-5-42"),
            ("billing-worker-7d9f8b6c5d-x2k9p", 1, "billing-worker-7d9f8b6c5d-x2k9p-1"),
            ("billing-eu-worker-7d9f8b6c5d-x2k9p", u32::MAX, "billing-eu-..6c5d-x2k9p-4294967295"),
            ("-Zoë's Mac\n", 42, "ZosMac-42"),
            ("", 42, "member-42"),
        ] {
            let name = name(&plain(host), pid, 0xabc);
            assert_eq!(name, format!("{expected}-00000abc"));
            assert!(name.len() <= MAX_BYTES, "{name}");
        }
    }
}
