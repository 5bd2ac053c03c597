//! Checking and running a crontab.

use std::fs;
use std::os::unix::fs::symlink;

use super::fixture::{job, schedules, start, wait_for, write};
use crate::lab::{Lab, Process};

#[test]
fn check_lists_jobs_without_a_store() {
    let lab = Lab::new();
    write(&lab, "crontab", "CRON_TZ=Asia/Tokyo\n# coordinator: name=leap\n0 3 29 2 * true");
    let text = lab.expect("cron --check crontab", 0, "leap  3     0 3 29 2 *");
    assert!(text.ends_with("-02-29 03:00:00 Asia/Tokyo\n"), "{text}");
    assert_eq!(fs::read_dir(&lab.0).unwrap().count(), 1);
}

#[test]
fn every_error_is_reported_with_its_file_and_line() {
    let lab = Lab::new();
    lab.expect("cron crontab", 1, "cannot read crontab `crontab`");
    write(&lab, "crontab", "61 * * * * true\r\n# coordinator: name=a\r\n@daily true\r\noops\r\n");
    for words in ["cron crontab", "cron --check crontab"] {
        let text = lab.expect(words, 1, "`crontab` has 2 errors");
        assert!(text.contains("crontab:1: error") && text.contains("crontab:4: error"), "{text}");
    }
}

#[test]
fn a_job_gets_its_variables_shell_directory_and_input() {
    let lab = Lab::new();
    let mut member = start(
        &lab,
        "\u{feff}A = ' a '\r\nSHELL=/bin/./sh\r\nHOME=/\r\n# coordinator: name=job\r\n\
         @every 1s\techo got: \"[$A]\" $0 $(pwd) 5\\% $(cat)%one%two",
    );
    assert_eq!(member.after("got:"), "[ a ] /bin/./sh / 5% one two");
}

#[test]
fn broken_jobs_neither_stop_the_others_nor_store_their_arguments() {
    let lab = Lab::new();
    let crontab = [
        job("a", "@every 1s test -e go && echo still running"),
        job("b", "@every 1s ./missing secret"),
        job("c", "@every 1s echo secret '"),
        "SHELL=/missing\n".into(),
        job("d", "@every 1s true secret"),
        "SHELL=/bin/sh\nHOME=/missing\n".into(),
        job("e", "@every 1s false secret"),
    ];
    let mut member = start(&lab, &crontab.concat());
    let stored = wait_for("every job to fail", || {
        let all = schedules(&lab, None);
        let has_failed = |it: &&serde_json::Value| it["runs"].to_string().contains("\"failed\"");
        (all.iter().filter(has_failed).count() == 5).then_some(all)
    });
    assert!(!format!("{stored:?}").contains("secret"), "{stored:?}");
    write(&lab, "go", "");
    member.after("still running");
}

#[test]
fn a_job_moves_to_the_member_that_has_its_program() {
    let lab = Lab::new();
    let crontab = job("a", "@every 1s ./sh -c 'echo direct'")
        + &job("b", "@every 1s cd . && ./sh -c 'echo nested'");
    let mut broken = start(&lab, &crontab);
    broken.after("exit code 127");
    let directory = lab.0.path().join("healthy");
    fs::create_dir(&directory).unwrap();
    symlink("/bin/sh", directory.join("sh")).unwrap();
    let mut command = lab.command("cron ../crontab");
    command.current_dir(directory);
    let mut healthy = Process::start(command);
    healthy.after("direct");
    healthy.after("nested");
}
