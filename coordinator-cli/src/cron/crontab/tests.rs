//! Parses whole files.

use std::time::Duration;

use jiff::tz::TimeZone;

use super::differences::check_local_zone;
use super::parser::{Crontab, Diagnostic, Severity, parse};
use crate::cron::job::Job;
use crate::encoding::decode;
use crate::exec::ScheduleOptions;

const NO_NAME: &str = "this job needs a name";

fn parse_in_utc(text: &str) -> Crontab {
    parse(text, &ScheduleOptions::default(), false, &TimeZone::UTC)
}

/// Omits missing names, so that the tests of other syntax don't need any.
fn messages(text: &str, severity: Severity) -> String {
    let all = parse_in_utc(text).diagnostics;
    let matching =
        all.iter().filter(|it| it.severity == severity && !it.message.starts_with(NO_NAME));
    let lines: Vec<_> =
        matching.map(|Diagnostic { line, message, .. }| format!("{line}: {message}")).collect();
    lines.join("\n")
}

#[track_caller]
fn jobs(text: &str) -> Vec<Job> {
    assert_eq!(messages(text, Severity::Error), "", "{text}");
    parse_in_utc(text).jobs
}

#[test]
fn separates_the_time_from_the_command() {
    for (line, time, script) in [
        (" 0\t3  * * *\tA=1 echo  a ", "0 3 * * *", "A=1 echo  a"),
        ("0 22-2 * jan FRI-MON 7z a", "0 22-2 * jan FRI-MON", "7z a"),
        ("* * * * * monitor 5", "* * * * *", "monitor 5"),
        ("* * * * * /sun/1", "* * * * *", "/sun/1"),
        ("30 0 3 * jan mon,fri a", "30 0 3 * jan mon,fri", "a"),
        ("*/5 * * * * * * a", "*/5 * * * * *", "a"),
        ("@daily a # b", "@daily", "a # b"),
        ("@every 90m a", "@every 90m", "a"),
        ("@every 1h 30m a", "@every 1h 30m", "a"),
    ] {
        let job = &jobs(line)[0];
        assert_eq!((&*job.expression(), &*job.command.script), (time, script));
    }
}

#[test]
fn variables_apply_to_later_lines() {
    let jobs = jobs(
        "@daily a\nA = b c \n'B'=\" d \"\nC=\nD=it's=$A\nCRON_TZ=Asia/Tokyo\n@daily b\n\
         CRON_TZ=\nTZ=Asia/Tokyo\n@daily c",
    );
    assert!(jobs[0].variables.all().is_empty());
    let values = ["A", "B", "C", "D"].map(|name| jobs[1].variables.get(name).unwrap());
    assert_eq!(values, ["b c", " d ", "", "it's=$A"]);
    let zones = [0, 1, 2].map(|at| jobs[at].settings.zone());
    assert_eq!(zones, ["UTC", "Asia/Tokyo", "UTC"]);
}

#[test]
fn encodings_and_line_endings_do_not_change_jobs() {
    let text = "# comment\nA=b\n@daily echo é\n";
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let files: [Vec<u8>; 5] = [
        text.trim_end().into(),
        text.replace('\n', "\r").into(),
        windows.clone().into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for file in files {
        let decoded = jobs(&decode(&file).unwrap());
        assert_eq!(format!("{decoded:?}"), format!("{:?}", jobs(text)));
    }
}

#[test]
fn malformed_text_is_rejected_instead_of_replaced() {
    for (file, problem) in [
        (&b"A=b\r\n@daily caf\xe9"[..], "line 2 is not valid UTF-8"),
        (b"# coordinator: description=caf\xe9\n@daily a", "line 1 is not valid UTF-8"),
        (b"\xff\xfe#\0\n\0\x00\xd8a\0", "line 2 is not valid UTF-16LE"),
        (b"\xfe\xff\0#\0", "line 1 is not valid UTF-16BE"),
        (b"#\0\n\0", "UTF-16 with a byte order mark"),
    ] {
        let error = decode(file).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn a_missing_name_is_reported_where_adding_it_keeps_the_settings() {
    for (text, expected) in [
        ("@daily ./sync.sh\n@weekly ./sync.sh", &[1, 2][..]),
        ("# coordinator: name=a\n@daily ./sync.sh\n@weekly ./sync.sh", &[3]),
        ("# coordinator: retries=1\n@daily ./sync.sh", &[2]),
        ("# coordinator: retries=1\n# @hourly ./sync.sh\n@daily ./sync.sh", &[1]),
        ("# coordinator: name=a\n# @daily other\n@daily ./sync.sh", &[3]),
        ("* * * * * * ./sync.sh", &[1]),
    ] {
        let Crontab { jobs: before, mut diagnostics } = parse_in_utc(text);
        diagnostics.retain(|it| it.message.starts_with(NO_NAME));
        assert_eq!(diagnostics.iter().map(|it| it.line).collect::<Vec<_>>(), expected, "{text}");

        let mut lines: Vec<_> = text.lines().collect();
        for Diagnostic { line, message, .. } in diagnostics.iter().rev() {
            let (_, addition) = message.split_once("above it: ").unwrap();
            assert_eq!(addition, "# coordinator: name=sync.sh-ffe900b3");
            lines.insert(line - 1, addition);
        }
        let after = parse_in_utc(&lines.join("\n"));
        assert!(after.diagnostics.iter().all(|it| !it.message.starts_with(NO_NAME)), "{text}");
        assert_eq!(before.len(), after.jobs.len());
        for (old, new) in before.iter().zip(&after.jobs) {
            assert!(old.name == new.name && old.is_equivalent(new), "{text}");
        }
    }
}

#[test]
fn lines_with_the_same_name_and_command_form_one_job_in_any_order() {
    let first = "# coordinator: name=a\n0 1 * * * a";
    let second = "# coordinator: name=a time-zone=UTC\n5 3 * * * a";
    for lines in [[first, second], [second, first]] {
        let times: Vec<_> = jobs(&lines.join("\n")).iter().map(Job::expression).collect();
        assert_eq!(times, ["0 1 * * *; 5 3 * * *"]);
    }
}

#[test]
fn a_zone_that_is_only_in_utc_for_part_of_the_year_is_rejected_in_every_season() {
    for now in ["2027-01-15T00:00Z", "2027-07-15T00:00Z"] {
        let is_accepted =
            |name| check_local_zone(&TimeZone::get(name).unwrap(), now.parse().unwrap()).is_ok();
        assert!(["UTC", "Etc/GMT", "Atlantic/Reykjavik"].into_iter().all(is_accepted));
        assert!(!["Europe/London", "Atlantic/Azores", "Asia/Tokyo"].into_iter().any(is_accepted));
    }
}

#[test]
fn annotations_override_the_flags_for_one_job() {
    let seconds = |count| Some(Duration::from_secs(count));
    let defaults = ScheduleOptions { timeout: seconds(9), ..ScheduleOptions::default() };
    let text = "# coordinator: name=first timeout=none, retries = 2 retry-interrupted retry-unknown\n\
        #coordinator: retry-delay=1m jitter=5 skip-after=1d keep-runs=7 time-zone=Asia/Tokyo\n\
        # coordinator: keep-output description = \"Bob's #1 job, a=b\" tag-output leave-daemons\n\
        # 3 copies are kept for 1 week\n@daily a\n\
        # coordinator: name=disabled retries=5\n# 0 3 * * * b\n@daily c";
    let jobs = parse(text, &defaults, false, &TimeZone::UTC).jobs;
    let expected = ScheduleOptions {
        time_zone: Some("Asia/Tokyo".into()),
        skip_after: seconds(86_400),
        timeout: None,
        retries: 2,
        retry_delay: seconds(60),
        retry_interrupted: true,
        retry_unknown: true,
        jitter: seconds(5),
        keep_runs: Some(7),
        on_failure: None,
        description: Some("Bob's #1 job, a=b".into()),
        tag_output: true,
        keep_output: true,
        leave_daemons: true,
    };
    assert_eq!((&*jobs[0].name, &jobs[0].settings), ("first", &expected));
    let in_utc = ScheduleOptions { time_zone: Some("UTC".into()), ..defaults };
    assert_eq!((&jobs[1].name[..2], &jobs[1].settings), ("c-", &in_utc));
}

#[test]
fn prose_or_an_old_line_between_an_annotation_and_its_job_changes_nothing() {
    for comment in [
        "@ops owns this job",
        "24 7 365 a 1 day",
        "@every day, really",
        "@daily because of billing",
        "0 3 * * * = every night",
        "@weekly until March",
        "0 3 * * *",
        "@daily a --old",
        "@hourly a",
        "@daily timeout 1h a",
    ] {
        let jobs = jobs(&format!("# coordinator: name=nightly\n# {comment}\n@daily a"));
        assert_eq!(jobs[0].name, "nightly", "{comment}");
    }
}

#[test]
fn jobs_are_equivalent_if_their_variables_have_the_same_values() {
    let [first, same, other] = ["A=1\nB=2", "B=0\nB=2\nA=1", "A=2\nB=1"]
        .map(|variables| jobs(&format!("{variables}\n@daily a\nA=3")).remove(0));
    assert!(first.is_equivalent(&same) && !first.is_equivalent(&other));
    assert_eq!(first.variables.all(), same.variables.all());
}

#[test]
fn errors_name_the_line_without_quoting_secrets() {
    for (text, start) in [
        ("\n61 * * * * a secret", "2: invalid"),
        ("0 3 * * A=secret a", "1: the fifth field"),
        ("0 3 a secret", "1: expected minute"),
        ("0 3 * * *", "1: expected a command"),
        ("0 3 * * * 2030 a", "1: schedules can't"),
        ("0 0 3 * * * 2030 a", "1: schedules can't"),
        ("0 3 * * * * a secret", "1: six time fields"),
        ("MAILTO=secret", "1: `coordinator cron` sends no mail"),
        ("0 3 * * * -n a", "1: cron options"),
        ("@daily a \\", "1: a command can't continue"),
        ("@reboot a", "1: @reboot is not supported"),
        ("@daily root a secret", "1: `root` looks like the user column"),
        ("export A=secret", "1: crontabs don't use"),
        ("A='secret", "1: a quoted value"),
        ("secret", "1: expected a job"),
        ("CRON_TZ=Mars\n@daily a", "1: "),
        ("# coordinator: timeuot=1\n@daily a", "1: invalid setting"),
        ("# coordinator: skip-after=1ms\n@daily a", "1: skip-after"),
        ("# coordinator: name=a\n\n@daily a", "1: a `# coordinator:`"),
        ("@daily a # coordinator: name=a", "1: move the"),
        ("@daily a\nA=secret\n@daily a", "3: line 1 has the same name"),
        ("#coordinator:name=a\n@daily a\n#coordinator:name=a\n@daily b", "4: the job on line 2"),
    ] {
        let errors = messages(text, Severity::Error);
        assert!(errors.starts_with(start), "{text}: {errors}");
        assert!(!errors.contains("secret") && !errors.contains('\n'), "{errors}");
    }
}

#[test]
fn warns_about_likely_mistakes() {
    for (text, part) in [
        ("RANDOM_DELAY=5", "RANDOM_DELAY has no effect"),
        ("A=1 0 3 * * * true", "only sets A"),
        ("PATH=$PATH:/opt", "not expanded"),
        ("TZ=Asia/Tokyo\n@daily true", "TZ only affects the commands"),
        ("@daily echo $(date +%F)", "`%` ends the command"),
        ("@daily printf '%s' a", "`%` ends the command"),
        ("PATH=/bin\n@daily no-such-user /bin/sh", "pass --system"),
        ("@daily true\n@daily true", "only runs once"),
        ("@daily true &>/dev/null", "write `>FILE 2>&1`"),
        ("@daily true & echo $! >pid", "still succeeds"),
        ("## coordinator: keep-output\n@daily true", "1: this comment is ignored"),
        ("@daily true\t## coordinator: name=a", "above the job"),
        (
            "# coordinator: name=a\n# @daily true\n# coordinator: retries=1\n@daily true",
            "1: these settings are ignored",
        ),
        (
            "# coordinator: name=a\n# @daily timeout 1h a\n@daily timeout 1h b",
            "1: these settings are ignored",
        ),
        ("0 16 */2 * sat true", "both its day and its weekday"),
        ("0 0 16 13 * */5 * true", "because `*/5` starts"),
        ("## coordinator: timeout=1h\n@daily true", "1: this comment is ignored"),
        ("# coordinator timeout=1h\n@daily true", "1: this comment is ignored"),
        ("# Cordinator: retry-unknown\n@daily true", "1: this comment is ignored"),
        ("# coordinator: name=a\n# @hourly old\n@daily true", "1: these settings are ignored"),
    ] {
        assert!(messages(text, Severity::Warning).contains(part), "{text}");
    }
    let text = "CRON_TZ=UTC\nMAILTO=''\n@daily cd / && cat - \"it's\"%input\n\
        # # coordinator: name=a\n# @daily a\n\n# Coordinator runs this\n0 0 */100,1-7 * MON true";
    assert_eq!(messages(text, Severity::Warning), "");
}

#[test]
fn a_system_crontab_may_only_name_the_current_user() {
    let text = "@daily root true\n@daily no-such-user false";
    let jobs = parse(text, &ScheduleOptions::default(), true, &TimeZone::UTC).jobs;
    let scripts: String = jobs.into_iter().map(|job| job.command.script).collect();
    let is_root = rustix::process::geteuid().is_root();
    assert_eq!(scripts, if is_root { "true" } else { "" });
}
