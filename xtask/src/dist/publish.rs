//! `cargo xtask publish`: uploads a complete release. Each tool reads its credentials from the
//! environment.

pub(super) mod crates;

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::files;
use super::npm::NPM;
use super::output::{CHECKSUMS, File, Output, Profile, VERSION};
use super::platform::PLATFORMS;
use crate::error::Error;
use crate::process;
use crate::provision::pip;

const DRY_RUN: &str = "--dry-run";
const TWINE: &str = "twine==7.0.0";

type Destination = (&'static str, fn(&Release, bool) -> Result<(), Error>);

/// The crates are first, so that nothing is published unless they compile.
const DESTINATIONS: [Destination; 4] = [
    ("crates", |_, is_dry_run| crates::publish(is_dry_run)),
    ("pypi", pypi),
    ("npm", npm),
    ("github", github),
];

struct Release {
    notes: String,
    archives: BTreeSet<PathBuf>,
    wheels: BTreeSet<PathBuf>,
    /// The main package is last, so that nobody can install it before its dependencies exist.
    npm_packages: Vec<PathBuf>,
    checksums: PathBuf,
}

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    let names = arguments.iter().map(String::as_str);
    let names: Vec<&str> = names.filter(|name| *name != DRY_RUN).collect();
    let is_dry_run = names.len() < arguments.len();
    let is_known = |name: &&str| DESTINATIONS.iter().any(|(known, _)| known == name);
    let Some((tag, selected)) = names.split_first().filter(|(_, rest)| rest.iter().all(is_known))
    else {
        let usage = "usage: cargo xtask publish TAG [github|crates|pypi|npm].. [--dry-run]";
        return Err(Error::Usage(usage.to_owned()));
    };
    let changelog = files::read(&process::root().join("CHANGELOG.md"))?;
    let output = Output::new(Profile::Release);
    let release = Release::collect(release_notes(tag, &changelog)?, &output)?;
    output.write_checksums()?;
    for (name, publish) in DESTINATIONS {
        if selected.is_empty() || selected.contains(&name) {
            publish(&release, is_dry_run)?;
        }
    }
    Ok(())
}

/// Returns this version's section of the changelog, after checking that `tag` names this version.
fn release_notes(tag: &str, changelog: &str) -> Result<String, Error> {
    if tag != format!("v{VERSION}") {
        return Err(Error::Usage(format!(
            "the tag is `{tag}`, but this version's tag is `v{VERSION}`"
        )));
    }
    let mut sections = changelog.split("\n## ").filter_map(|it| it.split_once('\n'));
    match sections.find(|(title, _)| title.split_whitespace().next() == Some(VERSION)) {
        Some((title, notes)) if !title.contains("unreleased") => Ok(notes.trim().to_owned()),
        _ => Err(Error::Unexpected(format!(
            "CHANGELOG.md needs a section for {VERSION} that isn't marked as unreleased"
        ))),
    }
}

impl Release {
    /// Fails unless every platform's files are present.
    fn collect(notes: String, output: &Output) -> Result<Self, Error> {
        let mut release = Self {
            notes,
            archives: BTreeSet::new(),
            wheels: BTreeSet::new(),
            npm_packages: Vec::new(),
            checksums: output.directory().join(CHECKSUMS),
        };
        for platform in &PLATFORMS {
            release.archives.insert(output.find(File::Archive(platform))?);
            release.wheels.insert(output.find(File::CommandWheel(platform))?);
            release.wheels.insert(output.find(File::LibraryWheel(platform))?);
            release.npm_packages.push(output.find(File::NpmPlatform(platform))?);
        }
        release.npm_packages.push(output.find(File::NpmMain)?);
        Ok(release)
    }
}

fn upload(command: &mut Command, is_dry_run: bool) -> Result<(), Error> {
    if is_dry_run {
        println!("would run: {}", process::line(command));
        return Ok(());
    }
    process::run(command)
}

fn pypi(release: &Release, is_dry_run: bool) -> Result<(), Error> {
    let mut twine = Command::new(pip::provide("dist/twine", &[TWINE])?.join("twine"));
    twine.args(["upload", "--non-interactive", "--skip-existing"]);
    upload(twine.args(&release.wheels), is_dry_run)
}

fn npm(release: &Release, is_dry_run: bool) -> Result<(), Error> {
    // Without a token, npm uses trusted publishing or the user's own login.
    let has_token = env::var_os("NPM_TOKEN").is_some_and(|it| !it.is_empty());
    let settings = has_token.then(npm_token_settings).transpose()?;
    for package in &release.npm_packages {
        let name = npm_specifier(package);
        let view = || Command::new(NPM).args(["view", &name, "version"]).output();
        if !is_dry_run && view().is_ok_and(|it| it.stdout.trim_ascii() == VERSION.as_bytes()) {
            println!("{name} is already published");
            continue;
        }
        let mut npm = Command::new(NPM);
        npm.arg("publish").arg(package);
        if let Some(settings) = &settings {
            npm.arg("--userconfig").arg(settings);
        }
        upload(&mut npm, is_dry_run)?;
    }
    Ok(())
}

/// Returns a tarball's `NAME@VERSION`.
fn npm_specifier(package: &Path) -> String {
    let stem = package.file_stem().unwrap_or_default().to_string_lossy();
    stem.replace(&format!("-{VERSION}"), &format!("@{VERSION}"))
}

/// npm only reads a token from a setting for one registry. It expands the variable itself.
fn npm_token_settings() -> Result<PathBuf, Error> {
    let registry = process::output(Command::new(NPM).args(["config", "get", "registry"]))?;
    let registry = registry.trim().trim_start_matches(|it| it != '/');
    let path = files::scratch("publish-npm")?.join("npmrc");
    files::write(&path, &format!("{registry}:_authToken=${{NPM_TOKEN}}\n"))?;
    Ok(path)
}

fn github(release: &Release, is_dry_run: bool) -> Result<(), Error> {
    let notes = files::scratch("publish-github")?.join("notes.md");
    files::write(&notes, &release.notes)?;
    let mut gh = Command::new("gh");
    gh.current_dir(process::root());
    gh.args(["release", "create", &format!("v{VERSION}"), "--verify-tag"]);
    gh.args(["--title", VERSION, "--notes-file"]).arg(notes);
    gh.args(&release.archives).args(&release.wheels);
    gh.args(&release.npm_packages).arg(&release.checksums);
    upload(&mut gh, is_dry_run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_and_the_changelog_must_match_the_version() {
        let changelog =
            |title: &str| format!("# Changelog\n\n## {title}\n\nNew.\n\n## 0.0.1\n\nOld.\n");
        let tag = format!("v{VERSION}");
        assert_eq!(release_notes(&tag, &changelog(VERSION)).unwrap(), "New.");
        assert!(release_notes("v0.0.1", &changelog(VERSION)).is_err());
        assert!(release_notes(&tag, &changelog("0.0.2")).is_err());
        assert!(release_notes(&tag, &changelog(&format!("{VERSION} (unreleased)"))).is_err());
    }

    #[test]
    fn a_release_needs_every_file_of_every_platform() {
        let output =
            Output::in_directory(Profile::Release, files::scratch("publish-test").unwrap());
        let kinds = [File::Archive, File::CommandWheel, File::LibraryWheel, File::NpmPlatform];
        let all = PLATFORMS.iter().flat_map(|it| kinds.map(|kind| kind(it)));
        let path = |file: File<'_>| output.directory().join(file.pattern().replace('*', ""));
        let paths: BTreeSet<_> = all.chain([File::NpmMain]).map(path).collect();
        for path in &paths {
            files::write(path, "").unwrap();
        }
        let release = Release::collect(String::new(), &output).unwrap();
        assert_eq!(release.npm_packages.last(), Some(&path(File::NpmMain)));
        let specifier = npm_specifier(&path(File::NpmMain));
        assert_eq!(specifier, format!("coordinator-fleet@{VERSION}"));
        for path in &paths {
            files::remove(path).unwrap();
            assert!(Release::collect(String::new(), &output).is_err(), "{path:?}");
            files::write(path, "").unwrap();
        }
    }
}
