//! Checks that two programs never run concurrently, whatever causes the failover.
//!
//! `COORDINATOR_TEST_CHANGES` sets the number of failovers per fault, store and language.

use std::env;
use std::io::pipe;
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use coordinator_node::Node;
use coordinator_servers::skip::found;
use coordinator_servers::{Binaries, Postgres, Redis, RedisProgram, Stop, Template, Tool};
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP};
use nix::sys::signal::kill;
use nix::unistd::Pid;

use crate::lab::{Lab, MAX_WAIT, Process, Running, lines_of};

/// Runs the program as a grandchild that ignores SIGTERM, so only killing the process group stops
/// it. The member's name ends with the supervisor's process ID.
const WRAPPER: &str =
    r#"trap '' TERM; RUN="$COORDINATOR_TOKEN ${COORDINATOR_MEMBER##*-} $$" "$@"; true"#;
/// Bash has a monotonic clock only on Linux. Elsewhere, only the order of the output lines is
/// checked.
const BASH: &str = r#"while :; do
    [ -e /proc/uptime ] && read now _ < /proc/uptime
    echo "$RUN ${now:-0}"; read -t 0.01 || [ $? -gt 128 ] || sleep 0.01
done"#;
const PYTHON: &str = r#"import os, time
while True:
    os.write(1, f"{os.environ['RUN']} {time.clock_gettime(time.CLOCK_MONOTONIC)}\n".encode())
    time.sleep(0.01)"#;
const NODE: &str = "process.on('SIGTERM', () => {});
setInterval(() => console.log(`${process.env.RUN} ${Number(process.hrtime.bigint()) / 1e9}`), 10)";

#[test]
fn on_sqlite() {
    let Some(python) = Tool::Python.or_skip() else {
        return;
    };
    let lab = Lab::new();
    // There is no server to restart, so lock the file until all leases are lost and then delete it.
    force_changes(&lab, "sqlite:fleet.db?max_ttl_seconds=1", |outage| {
        let mut command = lab.program(&python);
        command.arg("-uc").arg(
            "import sqlite3; file = sqlite3.connect('fleet.db', 60); file.execute('begin exclusive'); print('locked'); input()",
        );
        let mut locker = Process::start(command);
        locker.after("locked");
        outage();
        std::fs::remove_file(lab.0.path().join("fleet.db")).unwrap();
    });
}

#[test]
fn on_postgres() {
    let Some(mut server) = postgres() else { return };
    let url = format!("{}?max_ttl_seconds=1", server.url());
    force_changes(&Lab::new(), &url, |outage| {
        server.stop(Stop::Fast).unwrap();
        outage();
        server.start_again().unwrap();
    });
}

#[test]
fn on_redis() {
    let Some(program) = found("redis-bin", RedisProgram::find()) else {
        return;
    };
    let mut server = Redis::start(&program, &[]).unwrap();
    let url = format!("{}?max_ttl_seconds=1", server.url());
    force_changes(&Lab::new(), &url, |outage| {
        server.crash().unwrap();
        outage();
        server.start_again().unwrap();
    });
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn postgres_does_not_allow_fast_takeover_from_a_killed_supervisor() {
    let Some(server) = postgres() else { return };
    let lab = Lab::new();
    let options = format!("--backend {}?direct=true --lock job --ttl 30s", server.url());
    let mut holder = lab.exec(&options, "echo held; cat");
    holder.after("held");
    let contender = Node::builder("default").url(server.url()).start().await.unwrap();
    // Only the releaser knows when the program has stopped. A closed connection proves nothing.
    kill(crate::exec::killed::helper(&holder, "lease-releaser"), SIGKILL).unwrap();
    holder.child.signal(SIGKILL);
    let attempt = tokio::time::timeout(Duration::from_secs(1), contender.lock("job").acquire());
    assert!(attempt.await.is_err());
}

/// Forces failovers with each kind of fault. `restart` must stop the store, run the callback, and
/// start the store again.
fn force_changes(lab: &Lab, url: &str, mut restart: impl FnMut(&mut dyn FnMut())) {
    let changes = env::var("COORDINATOR_TEST_CHANGES").map_or(1, |text| text.parse().unwrap());
    let programs = [
        ("bash", Tool::Bash.or_skip(), "-c", BASH),
        ("python", Tool::Python.or_skip(), "-Sc", PYTHON),
        ("node", Tool::Node.or_skip(), "-e", NODE),
    ];
    let mut fleets = Vec::new();
    for (name, path, flag, script) in programs {
        let Some(path) = path else { continue };
        let mut command =
            lab.command(&format!("exec --group {name} --elect job --ttl 1s -- sh -c"));
        command.args([WRAPPER, "sh"]).arg(path).args([flag, script]);
        command.env("COORDINATOR_URL", url).env("COORDINATOR_LOG", "off");
        fleets.push(Fleet::start(name, command));
    }
    // Interleave the faults. Otherwise, hundreds of tombstones would pile up in SQLite and make
    // heartbeats too slow for this TTL.
    for _ in 0..changes {
        std::thread::scope(|scope| {
            for fleet in &mut fleets {
                scope.spawn(|| fleet.inject_signals(url));
            }
        });
        restart(&mut || fleets.iter_mut().for_each(Fleet::await_silence));
        fleets.iter_mut().for_each(Fleet::await_change);
    }
    for Fleet { name, runs, stamps, min_gap, .. } in fleets {
        let store = url.split(':').next().unwrap();
        println!("{store}, {name}: {runs} runs, {stamps} stamps, at least {min_gap:.3} s apart");
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct Stamp {
    token: u64,
    supervisor: u32,
    program: i32,
    time: f64,
}

/// Two competing supervisors whose programs write timestamps to the same pipe.
struct Fleet {
    name: &'static str,
    command: Command,
    supervisors: Vec<Running>,
    lines: Receiver<String>,
    last: Stamp,
    runs: u32,
    stamps: u32,
    min_gap: f64,
}

impl Fleet {
    fn start(name: &'static str, mut command: Command) -> Self {
        let (reader, writer) = pipe().unwrap();
        command.stdout(writer);
        let mut fleet = Self {
            name,
            command,
            supervisors: Vec::new(),
            lines: lines_of(reader),
            last: Stamp::default(),
            runs: 0,
            stamps: 0,
            min_gap: f64::MAX,
        };
        fleet.await_change();
        fleet
    }

    fn inject_signals(&mut self, url: &str) {
        while self.read(Duration::ZERO) {}
        kill(Pid::from_raw(self.last.program), SIGKILL).ok();
        self.await_change();

        self.take_leader().signal(SIGKILL);
        self.await_change();

        let stopped = self.take_leader();
        stopped.signal(SIGSTOP);
        let changed = if url.starts_with("sqlite:") {
            // A process suspended mid-transaction blocks the others.
            self.changes_within(Duration::from_secs(4))
        } else {
            self.await_change();
            true
        };
        stopped.signal(SIGCONT);
        self.supervisors.push(stopped);
        if !changed {
            self.await_change();
        }
    }

    fn take_leader(&mut self) -> Running {
        loop {
            let leads = |process: &Running| process.0.id() == self.last.supervisor;
            match self.supervisors.iter().position(leads) {
                Some(index) => return self.supervisors.remove(index),
                None => self.await_change(),
            }
        }
    }

    /// Waits for a new run, then reads a few more timestamps to catch any overlap with the previous
    /// run.
    fn changes_within(&mut self, duration: Duration) -> bool {
        let (runs, began) = (self.runs, Instant::now());
        while self.runs == runs && began.elapsed() < duration {
            self.supervisors.retain_mut(|process| process.0.try_wait().unwrap().is_none());
            while self.supervisors.len() < 2 {
                self.supervisors.push(Running(self.command.spawn().unwrap()));
            }
            self.read(Duration::from_millis(100));
        }
        for _ in 0..5 {
            self.read(Duration::from_millis(100));
        }
        self.runs > runs
    }

    fn await_change(&mut self) {
        assert!(self.changes_within(MAX_WAIT), "{}: no takeover after {:?}", self.name, self.last);
    }

    fn await_silence(&mut self) {
        let began = Instant::now();
        while self.read(Duration::from_millis(20))
            || kill(Pid::from_raw(self.last.program), None).is_ok()
        {
            assert!(began.elapsed() < MAX_WAIT, "{} kept running during the outage", self.name);
        }
    }

    /// Reads and validates the next timestamp. Returns `false` on timeout.
    fn read(&mut self, wait: Duration) -> bool {
        let Ok(line) = self.lines.recv_timeout(wait) else {
            return false;
        };
        let words: Vec<_> = line.split(' ').collect();
        let stamp = Stamp {
            token: words[0].parse().unwrap(),
            supervisor: words[1].parse().unwrap(),
            program: words[2].parse().unwrap(),
            time: words[3].parse().unwrap(),
        };
        let last = std::mem::replace(&mut self.last, stamp);
        self.stamps += 1;
        if stamp.program != last.program {
            assert!(
                stamp.token > last.token && stamp.time >= last.time,
                "runs overlapped: {last:?}, {stamp:?}"
            );
            self.runs += 1;
            self.min_gap = self.min_gap.min(stamp.time - last.time);
        }
        true
    }
}

fn postgres() -> Option<Postgres> {
    let binaries = found("postgres-bin", Binaries::find())?;
    let template = Template::of_this_run(&binaries).unwrap();
    let template = template.unwrap_or_else(|| Template::make(binaries).unwrap());
    Some(Postgres::start(&template, &[]).unwrap())
}
