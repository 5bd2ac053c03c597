//! Checkpoints for programs under `exec --shards`.

use nix::sys::signal::Signal::SIGTERM;

use crate::lab::{Lab, Process, binary};

/// Runs a script in which `checkpoint` stands for `coordinator checkpoint`.
fn start(lab: &Lab, options: &str, script: &str) -> Process {
    let script = format!("checkpoint() {{ '{}' checkpoint \"$@\"; }}\n{script}", binary());
    lab.exec(&format!("--shards orders --ttl 30s --drain-timeout 1h {options}"), &script)
}

#[test]
fn the_next_owner_resumes_from_a_save_made_during_the_drain() {
    let lab = Lab::new();
    let script = r#"trap 'checkpoint save 0 "-last one"; exit' TERM
        echo "from=$(checkpoint load 0 --default start)"
        checkpoint save 0 1; echo saved
        while :; do sleep 0.1; done"#;
    let mut first = start(&lab, "--count 1", script);
    assert_eq!(first.after("from="), "start");
    first.after("saved");
    first.child.signal(SIGTERM);
    first.end();
    lab.expect("checkpoint show orders/0", 0, "-last one");
    assert_eq!(start(&lab, "--count 1", script).after("from="), "-last one");
}

#[test]
fn a_revoked_shard_can_be_saved_until_the_program_acks() {
    let lab = Lab::new();
    let script = r#"trap '' HUP
        holds() { until . "$COORDINATOR_FILE"; [ ${#COORDINATOR_SHARDS} = $1 ]; do sleep 0.1; done; }
        holds 3; echo ready; holds 1
        revoked=$((1 - COORDINATOR_SHARDS))
        checkpoint save $revoked final
        echo $COORDINATOR_REVISION > "$COORDINATOR_ACK"
        read line
        checkpoint save $revoked stale; echo revoked=$?
        checkpoint save $COORDINATOR_SHARDS next; echo kept=$?"#;
    let mut first = start(&lab, "--count 2 --on-change hup", script);
    first.after("ready");
    let mut second =
        start(&lab, "--count 2", "echo from=$(checkpoint load $COORDINATOR_SHARDS); exec cat");
    assert_eq!(second.after("from="), "final");
    first.send("\n");
    assert_eq!(first.after("revoked="), "76");
    assert_eq!(first.after("kept="), "0");
}

#[test]
fn a_process_that_outlives_its_program_cannot_save() {
    let lab = Lab::new();
    let mut owner = start(&lab, "--count 1", "echo socket=$COORDINATOR_SOCKET");
    let mut save = lab.command("checkpoint save 0 stale");
    save.env("COORDINATOR_SOCKET", owner.after("socket="));
    owner.end();
    assert_eq!(Process::start(save).end().code(), Some(76));
}

#[test]
fn files_deleted_by_a_tmp_cleaner_are_restored() {
    let lab = Lab::new();
    let script = r#"mv "${COORDINATOR_FILE%/*}" trash
        until [ -s "$COORDINATOR_FILE" ]; do sleep 0.1; done
        checkpoint save 0 1"#;
    assert!(start(&lab, "--count 1", script).end().success());
}

#[test]
fn a_program_that_saves_nothing_is_killed_at_the_stall_limit() {
    let lab = Lab::new();
    let mut owner = start(&lab, "--count 1 --stall-limit 1s", "sleep 1000");
    owner.after("saved no checkpoint for shard 0 within --stall-limit");
}

#[test]
fn an_inherited_item_does_not_hide_the_shards() {
    let script = "export COORDINATOR_ITEM=outer; checkpoint save 0 1";
    assert!(start(&Lab::new(), "--count 1", script).end().success());
}

#[test]
fn mistakes_are_explained() {
    let lab = Lab::new();
    lab.expect("checkpoint load 0", 1, "exec --shards");
    lab.expect("checkpoint load orders/0", 2, "without the keyspace");
    lab.expect("checkpoint save 0,1 x", 2, "one number");
    let script = "checkpoint load 9; checkpoint save 0 $(printf %065537d 0)
        checkpoint save 0 $(printf %065536d 0); echo size=$(checkpoint load 0 | wc -c)";
    let mut process = start(&lab, "--count 1", script);
    process.after("does not own shard 9");
    process.after("the limit is 65536");
    assert_eq!(process.after("size="), "65537");
}

/// O4.
#[test]
fn a_live_reset_drains_the_program() {
    // The first program learns of the reset from its final save. The second may exit because of it.
    for work in ["while :; do sleep 0.1; done", "while checkpoint save 0 old; do :; done; drain"] {
        let lab = Lab::new();
        let script = format!(
            r#"drain() {{
                trap '' TERM; checkpoint save 0 last; echo "refused=$?"
                read line; checkpoint save 1 drained; exit 1
            }}
            [ $COORDINATOR_SHARDS = 0,1 ] || exec sleep 1000
            trap drain TERM
            echo "from=$(checkpoint load 0 --default start),$(checkpoint load 1 --default start)"
            {work}"#
        );
        let mut owner = start(&lab, "--count 2", &script);
        assert_eq!(owner.after("from="), "start,start");
        lab.expect("checkpoint reset orders/0 --to 5 --live", 0, "");
        assert_eq!(owner.after("refused="), "76");
        owner.until_printed("an operator reset the checkpoint");
        owner.child.0.stdin.take();
        assert_eq!(owner.after("from="), "5,drained");
        assert!(!owner.seen.contains("killed"), "{}", owner.seen);
    }
}

#[test]
fn a_crash_that_ends_the_member_is_shown_afterward() {
    let lab = Lab::new();
    for _ in 0..2 {
        assert_eq!(start(&lab, "--count 2 --member b", "exit 3").end().code(), Some(3));
    }
    let status = lab.expect("status", 0, "");
    let line = "orders/0-1 on b: exit code 3, so the member exited";
    assert_eq!(status.matches(line).count(), 1, "{status}");
}
