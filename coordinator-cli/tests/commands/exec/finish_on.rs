//! Stopping `exec --every` without interrupting a run.

use std::net::TcpListener;

use nix::sys::signal::Signal::{SIGUSR1, SIGUSR2};

use crate::lab::Lab;

const OPTIONS: &str = "--every 1s --name job --ttl 30s --drain-timeout 1ms --finish-on usr1";

#[test]
fn the_run_finishes_and_other_signals_are_still_forwarded() {
    let lab = Lab::new();
    let program = "trap 'end=1' USR2; echo began; until [ $end ]; do sleep 0.05; done";
    let mut leader = lab.exec(OPTIONS, program);
    leader.after("began");
    let mut standby = lab.exec(OPTIONS, program);
    standby.after("is waiting to run");
    standby.child.signal(SIGUSR1);
    assert!(standby.end().success(), "{}", standby.seen);

    leader.child.signal(SIGUSR1);
    leader.after("starting no more runs");
    leader.child.signal(SIGUSR2);
    assert!(leader.end().success(), "{}", leader.seen);
    assert_eq!(leader.seen.matches("began").count(), 1);
    lab.expect("schedule history job", 0, "succeeded");
    lab.expect("exec --lock a --finish-on usr1 true", 2, "cannot be used with");
}

#[test]
fn a_member_that_is_waiting_for_the_store_exits() {
    let (lab, silent) = (Lab::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let store = silent.local_addr().unwrap();
    let options = format!("{OPTIONS} --listen 0 --wait-for-store 5m --backend redis://{store}");
    let mut member = lab.exec(&options, "true");
    member.after("serving probes");
    member.child.signal(SIGUSR1);
    assert!(member.end().success(), "{}", member.seen);
}
