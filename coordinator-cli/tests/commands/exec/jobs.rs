//! Tests typical usage and common mistakes in each `exec` mode.

use std::fs;
use std::time::{Duration, Instant};

use coordinator_servers::skip::found;
use coordinator_servers::{Redis, RedisProgram};
use nix::sys::signal::Signal::SIGTERM;

use crate::lab::{Lab, Process};

const LEAD: &str =
    "trap 'exit 3' TERM; echo token=$COORDINATOR_TOKEN; while :; do sleep 1 & wait; done";

fn token(process: &mut Process) -> u64 {
    process.after("token=").parse().unwrap()
}

#[test]
fn a_standby_takes_over_with_a_higher_token() {
    let lab = Lab::new();
    let mut first = lab.exec("--elect job", LEAD);
    let old = token(&mut first);
    let mut second = lab.exec("--elect job", LEAD);
    second.after("waiting to become leader");
    first.child.signal(SIGTERM);
    assert_eq!(first.end().code(), Some(3));
    assert!(token(&mut second) > old);
}

#[test]
fn unscheduled_jobs_exit_with_their_program_and_leave_no_processes() {
    for job in ["--elect a", "--lock a", "--shards a --count 2", "--dense a"] {
        let lab = Lab::new();
        // Under a lock, the child is awaited.
        let seconds = if job == "--lock a" { 1 } else { 100 };
        assert_eq!(lab.exec(job, &format!("sleep {seconds} & exit 7")).end().code(), Some(7));
        assert_eq!(lab.exec(job, "kill -9 $$").end().code(), Some(137));
        lab.assert_only_the_store_remains();
    }
}

#[test]
fn a_contended_lock_waits_or_fails_and_reports_its_holder() {
    let lab = Lab::new();
    let mut holder = lab.exec("--lock job --member web-1", "echo held; cat; touch done");
    holder.after("held");
    lab.expect("exec --lock job --try true", 75, "coordinator: lock `job` is held by web-1\n");
    lab.expect(
        "exec --lock job --wait 0.1 true",
        75,
        "coordinator: timed out after 100ms (--wait) waiting for lock `job`, held by web-1\n",
    );
    let mut waiter = lab.exec("--lock job", "test -e done");
    waiter.after("coordinator: waiting for lock `job`, held by web-1");
    drop(holder.child.0.stdin.take());
    assert!(waiter.end().success());
}

#[test]
fn a_member_publishes_its_weight_zone_and_metadata() {
    let lab = Lab::new();
    let options = "--shards a --count 1 --weight 3 --zone east --metadata http=/?a=b";
    let mut member = lab.exec(options, LEAD);
    member.after("token=");
    let output = lab.command("members --json").output().unwrap();
    let members: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(members[0]["weight"], 3);
    assert_eq!(members[0]["zone"], "east");
    assert_eq!(members[0]["metadata"]["http"], "/?a=b");
}

#[test]
fn programs_are_restarted_with_their_new_shards() {
    let lab = Lab::new();
    let start = || lab.exec("--shards orders --count 4", "echo mine=$COORDINATOR_SHARDS; exec cat");
    let mut first = start();
    first.after("mine=0,1,2,3");
    let mut second = start();
    let both = [first.after("mine="), second.after("mine=")].join(",");
    let mut shards: Vec<_> = both.split(',').collect();
    shards.sort_unstable();
    assert_eq!(shards, ["0", "1", "2", "3"]);
    lab.expect(
        "exec --shards orders --count 8 true",
        1,
        "coordinator: keyspace `orders` has 4 shards, but --count is 8; use 4 or run `coordinator resize`\n",
    );
    lab.expect("exec --dense orders true", 1, "use --shards with --count 4");
    second.child.signal(SIGTERM);
    first.after("mine=0,1,2,3");
}

#[test]
fn operators_can_transfer_leadership_and_see_it_in_the_history() {
    let lab = Lab::new();
    let mut first = lab.exec("--elect job --member first", LEAD);
    token(&mut first);
    let mut second = lab.exec("--elect job --member second", LEAD);
    second.after("waiting to become leader");
    lab.expect("transfer job second", 0, "second");
    token(&mut second);
    lab.expect("resign job", 0, "first");
    token(&mut first);
    lab.expect("drain first", 0, "left");
    assert_eq!(first.end().code(), Some(3));
    token(&mut second);
    lab.expect("history job", 0, "first");
}

#[tokio::test]
async fn a_lock_leaves_a_history_but_no_record_of_a_member() {
    let lab = Lab::new();
    lab.expect("exec --backend sqlite:a.db --lock job --member brief true", 0, "");
    lab.expect("history --backend sqlite:a.db", 0, "brief");
    let url = format!("sqlite:{}/a.db", lab.0.path().display());
    let store = coordinator_node::connect(&url).await.unwrap().members.unwrap();
    assert_eq!(store.snapshot(&"default".into()).await.unwrap().members, []);
}

#[test]
fn a_program_that_acks_is_resharded_without_a_restart() {
    let script = r#"
        follow() {
            . "$COORDINATOR_FILE"
            echo "$$ of $COORDINATOR_COUNT: $COORDINATOR_INDEX"
            echo $COORDINATOR_REVISION > "$COORDINATOR_ACK"
        }
        trap follow HUP; follow; echo pid=$$
        while :; do sleep 1 & wait $!; done"#;
    let lab = Lab::new();
    let mut command = lab.program("nohup");
    command
        .arg(crate::lab::binary())
        .args("exec --dense feeds --on-change HUP -- sh -c".split(' '))
        .arg(script);
    let mut first = Process::start(command);
    let pid = first.after("pid=");
    let mut second = lab.exec("--dense feeds", script);
    let mut indexes = [first.after(&format!("{pid} of 2:")), second.after(" of 2:")];
    indexes.sort();
    assert_eq!(indexes, ["0", "1"]);
    lab.expect("exec --shards feeds --count 2 true", 1, "use --dense");
}

/// S6.
#[test]
fn a_member_that_keeps_restarting_gets_an_index_once_per_reshard_interval() {
    let lab = Lab::new();
    let start = || {
        let script = "echo count=$COORDINATOR_COUNT; exec sleep 600";
        lab.exec("--dense feeds --ttl 30s --reshard-interval 2s", script)
    };
    let mut steady = start();
    steady.after("count=1");
    let began = Instant::now();
    for restarts in 0..4 {
        let mut restarting = start();
        restarting.after("count=2");
        assert!(began.elapsed() >= restarts * Duration::from_secs(2), "{restarts}");
        restarting.child.signal(SIGTERM);
        restarting.end();
    }
}

#[test]
fn a_program_that_does_not_ack_is_dead_before_its_shards_move() {
    let lab = Lab::new();
    let options = "--shards orders --count 4 --on-change usr1 --drain-timeout 1s";
    let mut first = lab.exec(options, "trap '' USR1; echo pid=$$; exec cat");
    let pid = first.after("pid=");
    assert!(lab.exec(options, &format!("! kill -0 {pid}")).end().success());
    assert_ne!(first.after("pid="), pid);
    first.until_printed("did not write the revision");
}

#[test]
fn each_change_gets_the_full_ack_timeout() {
    let lab = Lab::new();
    let options = "--shards orders --count 6 --on-change usr1 --drain-timeout 15s";
    // Once the script has only two shards left, it acknowledges the earlier three-shard revision.
    let script = r#"trap : USR1
        while :; do
            . "$COORDINATOR_FILE"
            case $COORDINATOR_SHARDS in
                ?,?,?) first=$COORDINATOR_REVISION ;;
                ?,?) echo $first > "$COORDINATOR_ACK" ;;
            esac
            echo "holds ${#COORDINATOR_SHARDS}"
            sleep 1 & wait $!
        done"#;
    let mut first = lab.exec(options, script);
    first.after("holds 11");
    let _second = lab.exec(options, "trap '' USR1; exec cat");
    first.after("holds 5");
    let before_second_change = Instant::now();
    let _third = lab.exec(options, "trap '' USR1; exec cat");
    first.after("did not write the revision");
    assert!(before_second_change.elapsed() >= Duration::from_secs(15));
}

#[test]
fn a_program_with_an_at_sign_runs_and_an_empty_log_filter_hides_nothing() {
    let lab = Lab::new();
    std::os::unix::fs::symlink("/bin/sh", lab.0.path().join("sh@prod")).unwrap();
    let mut command = lab.command("exec --lock job -- ./sh@prod -c true");
    command.env("COORDINATOR_LOG", "");
    let mut process = Process::start(command);
    process.after("does not exist; creating it");
    assert!(process.end().success());
}

#[test]
fn a_schedule_continues_after_a_failed_run_and_a_failover() {
    let lab = Lab::new();
    let start = || lab.exec("--every *_*_*_*_*_* --name job", "echo due=$COORDINATOR_DUE; exit 4");
    let mut first = start();
    first.after("exit code 4");
    let mut second = start();
    let due = first.after("due=");
    first.child.signal(SIGTERM);
    first.end();
    let next = second.after("due=");
    assert!(next > due && !first.seen.contains(&format!("due={next}")));
}

#[test]
fn the_store_determines_the_maximum_ttl() {
    let lab = Lab::new();
    let exec = "exec --backend sqlite:fleet.db?max_ttl_seconds=900";
    for job in ["--lock a", "--elect a", "--shards a --count 1", "--dense b"] {
        lab.expect(&format!("{exec} {job} --ttl 15m sh -c exit_7"), 7, "");
        lab.expect(&format!("{exec} {job} --ttl 16m true"), 1, "between 200ms and 900s");
    }
}

/// I4: `exec` can't adopt the store's `max_ttl`, because a flush would erase it.
#[test]
fn exec_does_not_adopt_the_max_ttl_of_a_redis_fleet() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let (lab, server) = (Lab::new(), Redis::start(&program, &[]).unwrap());
    let url = format!("{}?trust_empty_store=true", server.url());
    let exec = |url: &str| format!("exec --backend {url} --lock a true");
    lab.expect(&exec(&format!("{url}&max_ttl_seconds=90")), 0, "");
    lab.expect(&exec(&url), 69, "90s");
}

#[test]
fn errors_explain_how_to_fix_mistakes() {
    let lab = Lab::new();
    fs::write(lab.0.path().join("job.sh"), "").unwrap();
    for (words, code, advice) in [
        ("-- true", 2, "--elect"),
        ("--elect a", 2, "<PROGRAM>"),
        ("--elect a --lock b true", 2, "cannot be used with"),
        ("--elect a --try true", 2, "cannot be used with"),
        (
            "--elect a --ttl 5m true",
            1,
            "coordinator: --ttl must be between 200ms and 30s; to raise",
        ),
        ("--elect a --ttl 1ms true", 1, "coordinator: --ttl must be between 200ms and 30s\n"),
        ("--elect= true", 1, "coordinator: invalid --elect: "),
        ("--dense= true", 1, "coordinator: invalid --dense: "),
        ("--elect a --group= true", 1, "coordinator: invalid --group: "),
        ("--elect a --member= true", 1, "coordinator: invalid --member: "),
        (
            "--every @daily --name a --skip-after 0 true",
            1,
            "coordinator: --skip-after must be at least 1s\n",
        ),
        (
            "--elect a job.sh",
            127,
            "coordinator: program `job.sh` not found; did you mean `./job.sh`?",
        ),
        ("--elect a ./job.sh", 126, "chmod +x"),
        ("--lock a echo_hello", 127, "sh -c"),
        ("--lock a --wait soon true", 2, "30s"),
        ("--lock= true", 1, "name must not be empty"),
        ("--lock a --lock= true", 1, "invalid --lock: "),
        ("--lock a --limit 2 true", 2, "cannot be used with"),
        ("--lock a --read-lock b true", 2, "cannot be used with"),
        ("--write-lock= true", 1, "invalid --write-lock: "),
        ("--semaphore a true", 2, "--limit"),
        ("--semaphore a --limit 0 true", 2, "1..=256"),
        ("--items a true", 2, "--items-file"),
        ("--items= --items-file f true", 1, "invalid --items: "),
        ("--items a --items-file f --items-command c true", 2, "cannot be used with"),
        ("--items a --items-file f --refresh-every 0 true", 2, "greater than zero"),
        ("--elect a --stall-limit 1s true", 2, "cannot be used with"),
        ("--elect a --reshard-interval 1s true", 2, "cannot be used with"),
        ("--elect a --metadata ssd true", 2, "expected KEY=VALUE"),
        ("--elect a --metadata version=2 true", 2, "sets this key"),
        ("--lock a --metadata a=b true", 2, "cannot be used with"),
        ("--every 1h --name a --zone UTC true", 2, "cannot be used with"),
        ("--shards a true", 2, "--count"),
        ("--shards a --count 0 true", 2, "1..=16384"),
        ("--dense a --count 2 true", 2, "cannot be used with"),
        ("--dense a --on-change kill true", 2, "usr1"),
        ("--every @daily true", 2, "--name"),
        ("--every 5 --name a true", 1, "`5`"),
        ("--every @daily --name a --time-zone Berlin true", 1, "Europe/Berlin"),
    ] {
        println!("{}", lab.expect(&format!("exec {words}"), code, advice));
    }
}
