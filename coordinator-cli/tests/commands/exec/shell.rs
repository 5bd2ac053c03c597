//! Tests command-line conventions.

use crate::lab::{Lab, binary};

#[test]
fn store_errors_set_the_exit_code_and_hide_passwords() {
    let lab = Lab::new();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let place = format!("me:secret@{}", server.local_addr().unwrap());
    std::thread::spawn(move || server.incoming().for_each(drop));
    for (words, code) in [
        (format!("exec --backend postgres://{place}/db --lock a true"), 69),
        (format!("exec --backend redis://{place} --lock a true"), 69),
        (format!("exec --backend oracle://{place} --lock a true"), 69),
        ("exec --backend sqlite:no/folder.db --lock a true".into(), 69),
        ("exec --backend memory: --lock a true".into(), 69),
        ("exec --backend= --lock a true".into(), 69),
        (format!("exec --lock a redis://{place}"), 127),
        (format!("redis://{place}"), 2),
        (format!("man redis://{place}"), 2),
        (format!("completions redis://{place}"), 2),
    ] {
        let text = lab.expect(&words, code, "");
        println!("{text}");
        assert!(!text.contains("secret"), "{text}");
        assert!(!text.contains("exit code"), "{text}");
        let parts: Vec<_> = text.lines().last().unwrap().split(": ").collect();
        let unique: std::collections::BTreeSet<_> = parts.iter().collect();
        assert_eq!(unique.len(), parts.len(), "repeated cause: {text}");
    }
}

#[test]
fn piped_output_has_no_colors_or_control_characters() {
    let lab = Lab::new();
    assert!(!lab.expect("exec --help", 0, "Examples:").contains('\x1b'));
    assert!(!lab.expect("exec --elect \x1b[2J true", 0, "is now the leader").contains('\x1b'));
}

#[test]
fn every_form_of_help_groups_the_commands() {
    let lab = Lab::new();
    let first_group = "Commands for running programs:\n  exec ";
    for words in ["-h", "--help", "help"] {
        lab.expect(words, 0, first_group);
    }
    let bare = lab.program(binary()).output().unwrap();
    assert_eq!(bare.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&bare.stderr).contains(first_group));
}

#[test]
fn rare_options_only_appear_in_the_full_help() {
    let lab = Lab::new();
    for command in ["exec", "cron"] {
        let summary = lab.expect(&format!("{command} -h"), 0, "--backend");
        assert!(!summary.contains("--jitter"), "{summary}");
        lab.expect(&format!("{command} --help"), 0, "--jitter");
        lab.expect(&format!("help {command}"), 0, "--jitter");
    }
}

#[test]
fn completions_and_man_pages_include_the_options() {
    let lab = Lab::new();
    for shell in ["bash", "zsh", "fish"] {
        lab.expect(&format!("completions {shell}"), 0, "skip-after");
    }
    lab.expect("completions", 2, "<SHELL>");
    lab.expect("completions csh", 2, "bash");
    lab.expect("man", 0, ".TH coordinator");
    lab.expect("man --into man1", 0, "");
    let page = std::fs::read_to_string(lab.0.path().join("man1/coordinator-exec.1"));
    let page = page.unwrap();
    assert!(page.contains("COORDINATOR_TOKEN"));
    assert!(page.contains("Delay each run"), "--jitter has no description");
    lab.expect("man --into man1/coordinator.1", 1, "cannot write to");
    lab.expect("man --into", 2, "<DIR>");
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let lab = Lab::new();
    for words in ["man", "completions bash", "exec --elect a true"] {
        let closed = || std::io::pipe().unwrap().1;
        let status = lab.command(words).stdout(closed()).stderr(closed()).status();
        assert!(status.unwrap().success(), "{words}");
    }
}

#[test]
fn a_url_passed_as_a_name_is_redacted() {
    let lab = Lab::new();
    for command in
        ["shards", "schedules", "history", "locks", "why", "resign", "drain", "checkpoint list"]
    {
        let words = format!("{command} redis://:hunter2@cache/0");
        let output = lab.command(&words).output().unwrap();
        assert!(!format!("{output:?}").contains("hunter2"), "{output:?}");
    }
}
