//! Finds the executables that cargo builds by parsing its JSON messages.
//!
//! Running the executables directly lets us give each one a timeout, and pass benchmark arguments
//! only to benchmarks.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::error::Error;
use crate::process;

/// An executable built by cargo.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Artifact {
    /// The target name.
    pub(crate) name: String,
    pub(crate) executable: PathBuf,
    /// The package directory.
    pub(crate) package: PathBuf,
    /// Whether it contains the unit tests of a library.
    pub(crate) is_library: bool,
}

impl Artifact {
    /// Returns how long this test binary last took to compile and link, excluding dependencies.
    ///
    /// Stable cargo doesn't report this, but it touches a file when it invokes the compiler.
    pub(crate) fn build_time(&self) -> Option<Duration> {
        let fingerprint = self.executable.parent()?.with_file_name("fingerprint");
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
        let invoked = modified(&fingerprint.join("invoked.timestamp"))?;
        modified(&self.executable)?.duration_since(invoked).ok()
    }
}

/// Runs a cargo command, and returns the executables of the given kind (`example`, `bench` or
/// `bin`).
pub(crate) fn build(kind: &str, command: &mut Command) -> Result<Vec<Artifact>, Error> {
    collect(command, |message| artifact(kind, message))
}

/// Runs `cargo test --no-run` and returns the test binaries.
pub(crate) fn build_tests(command: &mut Command) -> Result<Vec<Artifact>, Error> {
    collect(command, test_program)
}

/// Runs a cargo command, and returns the newest version of each library that it uses, by crate name.
pub(crate) fn build_libraries(command: &mut Command) -> Result<BTreeMap<String, PathBuf>, Error> {
    let libraries = collect(command, library)?.into_iter();
    Ok(libraries.map(|(name, _, file)| (name, file)).collect())
}

fn collect<T: Ord>(
    command: &mut Command,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, Error> {
    process::announce(command);
    command.arg("--message-format=json-render-diagnostics");
    let mut found = Vec::new();
    let status = process::read_lines(command, |line| found.extend(read(line)))?;
    process::succeeded(command, status)?;
    found.sort();
    Ok(found)
}

/// Parses a cargo message if it describes a library. Returns its name, version and `.rlib` file.
fn library(message: &str) -> Option<(String, Vec<u64>, PathBuf)> {
    let id = string(message, "package_id")?;
    let version = id.rsplit(['@', '#']).next()?.split('.');
    let (_, files) = message.split_once(r#""filenames":["#)?;
    let file = files.split('"').find(|it| Path::new(it).extension() == Some("rlib".as_ref()))?;
    Some((
        string(&message[message.find(r#""target":"#)?..], "name")?,
        version.map_while(|it| it.parse().ok()).collect(),
        file.replace(r"\\", r"\").into(),
    ))
}

/// Parses a cargo message if it describes an executable of the given kind.
fn artifact(kind: &str, message: &str) -> Option<Artifact> {
    program(message).filter(|_| message.contains(&format!(r#""kind":["{kind}"]"#)))
}

/// Parses a cargo message if it describes an executable built with the test harness.
fn test_program(message: &str) -> Option<Artifact> {
    let (_, profile) = message.split_once(r#""profile":"#)?;
    program(message).filter(|_| profile.contains(r#""test":true"#))
}

fn program(message: &str) -> Option<Artifact> {
    if !message.starts_with(r#"{"reason":"compiler-artifact""#) {
        return None;
    }
    let target = &message[message.find(r#""target":"#)?..];
    let manifest = PathBuf::from(string(message, "manifest_path")?);
    Some(Artifact {
        name: string(target, "name")?,
        executable: string(message, "executable")?.into(),
        package: manifest.parent()?.to_path_buf(),
        is_library: target.contains(r#""kind":["lib"]"#),
    })
}

/// Returns the string at the first occurrence of `key` in `json`. Parses only enough JSON for paths
/// and names.
pub(crate) fn string(json: &str, key: &str) -> Option<String> {
    let key = format!(r#""{key}":""#);
    let text = &json[json.find(&key)? + key.len()..];
    let mut value = String::new();
    let mut letters = text.chars();
    loop {
        match letters.next()? {
            '"' => return Some(value),
            '\\' => value.push(letters.next()?),
            letter => value.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: &str = r#"{"reason":"compiler-artifact","package_id":"p","manifest_path":"/w/examples/Cargo.toml","target":{"kind":["example"],"crate_types":["bin"],"name":"leader","src_path":"/w/examples/leader.rs"},"profile":{"test":false},"filenames":["x"],"executable":"/w/target/debug/examples/leader","fresh":true}"#;

    #[test]
    fn parses_an_example_artifact() {
        let expected = Artifact {
            name: "leader".to_owned(),
            executable: "/w/target/debug/examples/leader".into(),
            package: "/w/examples".into(),
            is_library: false,
        };
        assert_eq!(artifact("example", MESSAGE), Some(expected));
    }

    #[test]
    fn ignores_libraries_and_other_kinds() {
        assert_eq!(artifact("bench", MESSAGE), None);
        let library = MESSAGE
            .replace(r#""executable":"/w/target/debug/examples/leader""#, r#""executable":null"#);
        assert_eq!(artifact("example", &library), None);
    }

    #[test]
    fn libraries_are_ordered_by_version() {
        let rand = |version: &str| {
            let message = MESSAGE.replace(r#""p""#, &format!(r#""index#rand@{version}""#));
            library(&message.replace(r#"["x"]"#, r#"["x.rlib","x.rmeta"]"#)).unwrap()
        };
        assert!(rand("0.9.5") < rand("0.10.3"));
        assert_eq!(rand("0.9.5").2, Path::new("x.rlib"));
        assert_eq!(library(MESSAGE), None);
    }

    #[test]
    fn detects_test_programs_by_profile() {
        let may_have_tests = MESSAGE.replace(r#""name""#, r#""test":true,"name""#);
        assert_eq!(test_program(&may_have_tests), None);
        assert!(test_program(&MESSAGE.replace(r#""test":false"#, r#""test":true"#)).is_some());
    }

    #[test]
    fn unescapes_backslashes() {
        assert_eq!(string(r#"{"path":"C:\\w\\a"}"#, "path").as_deref(), Some(r"C:\w\a"));
    }
}
