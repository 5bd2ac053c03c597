//! `exec --items`.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};

use crate::exec::cron::fixture::wait_for;
use crate::exec::startup::start_redis;
use crate::lab::{Lab, Process, binary};

const FILE: &str = "--items-file list";
const COMMAND: &str = "--items-command cat_list";
const POLL: &str = r#"trap 'echo "stop=$item"; exit' TERM; echo "start=$item"; idle"#;

fn lab_with(list: impl AsRef<[u8]>) -> Lab {
    let lab = Lab::new();
    replace_list(&lab, list);
    lab
}

fn replace_list(lab: &Lab, list: impl AsRef<[u8]>) {
    let draft = lab.0.path().join("draft");
    fs::write(&draft, list).unwrap();
    fs::rename(draft, lab.0.path().join("list")).unwrap();
}

fn start(lab: &Lab, options: &str, script: &str) -> Process {
    let script = format!(
        r#"item=$COORDINATOR_ITEM
        checkpoint() {{ '{}' checkpoint "$@"; }}
        idle() {{ while :; do sleep 1 & wait; done; }}
        {script}"#,
        binary()
    );
    let common = "--items tenants --refresh-every 50ms --drain-timeout 1h";
    lab.exec(&format!("{common} {options}"), &script)
}

#[track_caller]
fn assert_starts(member: &mut Process, names: &[&str]) {
    let started: BTreeSet<_> = names.iter().map(|_| member.after("start=")).collect();
    assert_eq!(started, names.iter().map(ToString::to_string).collect());
}

#[test]
fn programs_follow_the_list_and_survive_a_failing_source() {
    for (source, error) in [(FILE, "cannot read --items-file"), (COMMAND, "--items-command failed")]
    {
        let lab = lab_with("a\nb\n");
        let mut member = start(&lab, source, POLL);
        assert_starts(&mut member, &["a", "b"]);
        fs::remove_file(lab.0.path().join("list")).unwrap();
        member.after(error);
        replace_list(&lab, "a\nb\nc\n");
        assert_starts(&mut member, &["c"]);
        assert!(!member.seen.contains("stop="), "{}", member.seen);
        replace_list(&lab, "a\nc\n");
        assert_eq!(member.after("stop="), "b");
        member.child.signal(SIGTERM);
        member.end();
        assert_eq!(member.seen.matches("stop=").count(), 3, "{}", member.seen);
    }
}

#[test]
fn a_new_owner_gets_a_higher_token_and_the_last_checkpoint() {
    let lab = lab_with("007\n7\n");
    let script = r#"trap 'checkpoint save $item "$item $COORDINATOR_TOKEN"; exit' TERM
        set -- $(checkpoint load $item --default "none 0")
        [ $1 = $item ] && [ $2 -lt $COORDINATOR_TOKEN ] && echo start=resumed || echo start=$item
        idle"#;
    let mut first = start(&lab, FILE, script);
    assert_starts(&mut first, &["007", "7"]);
    let mut second = start(&lab, FILE, script);
    assert_starts(&mut second, &["resumed"]);
    first.child.signal(SIGTERM);
    assert_starts(&mut second, &["resumed"]);
}

#[test]
fn a_suspended_member_loses_its_item_and_can_get_it_back() {
    // On SQLite, the process could be suspended while it holds the write lock.
    let Some((_server, url)) = start_redis() else {
        return;
    };
    let lab = lab_with("a\n");
    let options = format!("{FILE} --backend {url} --ttl 3s");
    let mut first = start(&lab, &options, POLL);
    assert_starts(&mut first, &["a"]);
    first.child.signal(SIGSTOP);
    let mut second = start(&lab, &options, POLL);
    assert_starts(&mut second, &["a"]);
    first.child.signal(SIGCONT);
    first.after("stopped working on item `a`");
    second.child.signal(SIGTERM);
    assert_starts(&mut first, &["a"]);
}

#[test]
fn only_a_failed_program_is_restarted() {
    let lab = lab_with("fails\nfinishes\nruns\n");
    let script = "echo start=$item; case $item in
        fails) until [ -e finishes -a -e runs ]; do sleep 0.1; done; exit 3;;
        finishes) touch $item;;
        runs) touch $item; idle;;
    esac";
    let mut member = start(&lab, FILE, script);
    member.after("item `fails` failed: exit code 3; restarting in 2s");
    let starts = ["fails", "finishes", "runs"]
        .map(|item| member.seen.matches(&format!("start={item}")).count());
    assert_eq!(starts, [3, 1, 1], "{}", member.seen);
}

/// N6.
#[test]
fn a_program_that_saves_a_new_checkpoint_restarts_without_a_longer_delay() {
    let lab = lab_with("a\n");
    let script = r"n=$(checkpoint load $item --default 0)
        [ $n = 2 ] && exit 4
        checkpoint save $item $((n + 1)); sleep 1; exit 3";
    let mut member = start(&lab, FILE, script);
    let delays = [3, 3, 4].map(|code| member.after(&format!("exit code {code}; restarting in ")));
    assert_eq!(delays, ["500ms", "500ms", "1s"]);
}

#[test]
fn names_are_never_evaluated_and_a_program_only_has_its_own_checkpoint() {
    let names = ["$(touch oops); 'x'", "--help", "#general", "../é/1"];
    let lab = lab_with(names.join("\n"));
    let script = r#". "$COORDINATOR_FILE"
        checkpoint save -- "$item" "$item"
        [ "$item" = --help ] || { checkpoint load -- --help; [ $? = 76 ] || echo start=leak; }
        echo "start=$(checkpoint load -- "$item")""#;
    assert_starts(&mut start(&lab, COMMAND, script), &names);
    assert!(!lab.0.path().join("oops").exists());
}

#[test]
fn comments_duplicates_and_windows_encodings_are_accepted() {
    let text = "\u{feff}# tenants\r\n a \r\n\r\nb c\r\na";
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), utf16] {
        let lab = lab_with(bytes);
        let mut member = start(&lab, FILE, POLL);
        assert_starts(&mut member, &["a", "b c"]);
        member.until_printed("(2 listed)");
    }
}

#[test]
fn a_command_can_list_an_invalid_name_or_nothing() {
    let lab = lab_with(b"a\n\xff\n");
    let mut member = start(&lab, COMMAND, POLL);
    assert_starts(&mut member, &["a"]);
    replace_list(&lab, "");
    member.after("stop=a");
    assert_eq!(member.seen.matches("line 2: ").count(), 1, "{}", member.seen);
}

#[test]
fn a_bad_source_fails_at_startup() {
    for (source, list, advice) in [
        (FILE, &b""[..], "the file is empty"),
        (FILE, &b"\xef\xbb\xbf"[..], "the file is empty"),
        (FILE, b"a\nb\tc", "line 2: the name contains a tab"),
        (FILE, b"caf\xe9", "line 1 is not valid UTF-8"),
        (COMMAND, b"caf\xe9", "line 1: the name is not valid UTF-8"),
        (FILE, &[b'x'; 401], "the limit is 400"),
        (COMMAND, b"a\0b\0", "one name per line"),
        ("--items-file missing", b"", "`missing`: No such file"),
        ("--items-file /dev/stdin", b"", "not a regular file"),
        ("--items-command echo_a;exit_3", b"", "failed: exit code 3"),
        ("--items-command yes", b"", "larger than 4 MiB"),
    ] {
        lab_with(list).expect(&format!("exec --items a {source} true"), 1, advice);
    }
}

#[test]
fn a_hanging_command_does_not_outlive_exec() {
    for signal in [SIGTERM, SIGKILL] {
        let lab = lab_with("sleep 1000 & echo listing >&2; wait");
        let mut member = start(&lab, "--items-command sh_list", POLL);
        member.after("listing");
        member.child.signal(signal);
        member.end();
        assert!(!member.seen.contains("timed out"), "{}", member.seen);
    }
}

#[test]
fn a_member_that_cannot_execute_the_program_exits() {
    let lab = lab_with("a\nb\n");
    lab.script("poll", "#!/missing\n");
    lab.expect(&format!("exec --items a {FILE} ./poll"), 126, "`/missing`");
}

#[cfg(target_os = "linux")]
#[test]
fn a_stalled_program_is_killed_before_its_item_moves() {
    let lab = lab_with("a\n");
    let script = "exec 9> guard; flock -n 9 && echo start=$item || echo start=overlap
        until [ -e hang ]; do checkpoint save $item 1; sleep 0.1; done; idle";
    let options = format!("{FILE} --ttl 3s --stall-limit 2s");
    let mut first = start(&lab, &options, script);
    assert_starts(&mut first, &["a"]);
    let mut second = start(&lab, &options, script);
    second.after("waiting");
    fs::write(lab.0.path().join("hang"), "").unwrap();
    first.after("saved no checkpoint for its item within --stall-limit");
    assert_starts(&mut second, &["a"]);
}

#[test]
fn a_crashing_item_shows_its_error_and_moves_to_a_healthy_member() {
    let lab = lab_with("a\n");
    let mut broken = start(&lab, &format!("{FILE} --member broken"), "exit 3");
    broken.after("restarting in");
    let shows = |command: &str, text: &str| {
        wait_for(text, || lab.expect(command, 0, "").contains(text).then_some(()));
    };
    shows("status", "failing  tenants/a on broken: exit code 3");
    shows("items tenants", "failing");
    let mut healthy = start(&lab, FILE, POLL);
    assert_starts(&mut healthy, &["a"]);
    shows("status", "tenants/a from broken: exit code 3");
    shows("history --member broken", "it kept failing or stalled on broken  a");
}

#[test]
fn editing_the_file_of_a_member_that_is_not_the_planner_is_reported() {
    let lab = lab_with("a\nb\n");
    fs::write(lab.0.path().join("first"), "a\nb\n").unwrap();
    let mut planner = start(&lab, "--items-file first --ttl 30s", POLL);
    assert_starts(&mut planner, &["a", "b"]);
    let mut other = start(&lab, "--items-file list --ttl 3s", POLL);
    other.after("start=");
    replace_list(&lab, "a\nb\nc\n");
    other.until_printed("items listed here: 3, running: 2");
}

#[test]
fn a_stale_file_stops_no_item_when_its_member_becomes_the_planner() {
    let lab = lab_with("a\nb\nc\nd\n");
    fs::write(lab.0.path().join("stale"), "a\n").unwrap();
    let mut planner = start(&lab, FILE, POLL);
    assert_starts(&mut planner, &["a", "b", "c", "d"]);
    let mut stale = start(&lab, "--items-file stale --member stale --ttl 30s", POLL);
    stale.after("start=");
    planner.child.signal(SIGTERM);
    planner.end();
    stale.until_printed("lacks 3 of the 4 items");
    wait_for("the warning", || lab.expect("status", 0, "").contains("lacks 3 of").then_some(()));

    replace_list(&lab, "a\nb\nc\nd\ne\n");
    let _current = start(&lab, FILE, POLL);
    wait_for("the current list", || {
        lab.expect("status", 0, "").contains("tenants: 5 items").then_some(())
    });
    assert!(!lab.expect("history", 0, "").contains("items removed"));
}
