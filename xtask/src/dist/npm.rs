//! Builds the npm packages. Each platform's package has the addon and the command. The main package
//! has the JavaScript, and depends optionally on all of them, so that npm installs the right one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::notices::{self, Notices, THIRD_PARTY};
use super::output::{Artifact, File, Output, VERSION};
use super::platform::{PLATFORMS, Platform};
use super::{compile, files, repository};
use crate::error::Error;
use crate::process;

pub(super) const NPM: &str = if cfg!(windows) { "npm.cmd" } else { "npm" };

pub(super) fn build_platform_package(
    platform: &Platform,
    notices: &Notices,
    output: &Output,
) -> Result<(), Error> {
    let package = create_platform_directory(platform)?;
    let addon = package.join(format!("coordinator.{}.node", platform.npm_suffix));
    files::copy(&compile::addon(platform, output.profile)?, &addon)?;
    let command = compile::command(platform, output.profile)?;
    files::copy(&command, &package.join(platform.executable()))?;

    notices.write(Artifact::Node, platform, &package)?;
    let command_notices = format!("{THIRD_PARTY}-COMMAND");
    files::write(&package.join(command_notices), &notices.text(Artifact::Command, platform)?)?;

    let mut set = npm(&package, &["pkg", "set", "files[]=LICENSE-*"]);
    set.arg(format!("name={}", platform.npm_package()));
    set.arg(format!("files[]={}", platform.executable()));
    // pnpm and Yarn can only run a file from a package that is unpacked and marks it as a program.
    set.arg(format!("publishConfig.executableFiles[]={}", platform.executable()));
    process::run(&mut set)?;
    process::run(&mut npm(&package, &["pkg", "set", "--json", "preferUnplugged=true"]))?;
    pack(&package, File::NpmPlatform(platform), output)
}

/// Has napi-rs generate the manifest, which limits the package to its platform.
fn create_platform_directory(platform: &Platform) -> Result<PathBuf, Error> {
    let project = files::scratch("npm-platform")?;
    files::copy(&source().join("package.json"), &project.join("package.json"))?;
    let config = format!(r#"{{"binaryName": "coordinator", "targets": ["{}"]}}"#, platform.target);
    files::write(&project.join("napi.json"), &config)?;
    let mut napi = tool(&process::root().join("packaging"), "napi")?;
    napi.args(["create-npm-dirs", "--config-path=napi.json", "--cwd"]);
    process::run(napi.arg(&project))?;
    Ok(project.join("npm").join(platform.npm_suffix))
}

pub(super) fn build_main_package(output: &Output) -> Result<(), Error> {
    let package = files::scratch("npm-main")?;
    for name in ["package.json", "README.md"] {
        files::copy(&source().join(name), &package.join(name))?;
    }
    notices::copy_own_licenses(&package)?;
    process::run(tool(&source(), "tsc")?.arg("--outDir").arg(package.join("dist")))?;

    // A package that is built from source has its own addon and no command, so the manifest in the
    // repository lacks these fields.
    let mut set = npm(&package, &["pkg", "set", "bin.coordinator=dist/command.js"]);
    set.arg("files[]=LICENSE-*").args(
        PLATFORMS.iter().map(|it| format!("optionalDependencies.{}={VERSION}", it.npm_package())),
    );
    process::run(&mut set)?;
    process::run(&mut npm(&package, &["pkg", "delete", "scripts", "devDependencies", "prettier"]))?;
    pack(&package, File::NpmMain, output)
}

fn pack(package: &Path, file: File<'_>, output: &Output) -> Result<(), Error> {
    if let Some(url) = repository::url() {
        // Trusted publishing requires this field to match the workflow's repository.
        let field = format!("repository.url=git+{url}.git");
        process::run(&mut npm(package, &["pkg", "set", "repository.type=git", &field]))?;
        let readme = package.join("README.md");
        let text = repository::with_absolute_links(&files::read(&readme)?, &url);
        files::write(&readme, &text)?;
    }
    let mut pack = npm(package, &["pack", "--quiet", "--pack-destination"]);
    process::run(pack.arg(output.directory()))?;
    // This fails if the version in `package.json` differs from the workspace's.
    output.find(file).map(drop)
}

/// Creates a command for one of a project's development dependencies, installing them if necessary.
fn tool(project: &Path, name: &str) -> Result<Command, Error> {
    let modified = |path| fs::metadata(project.join(path)).and_then(|it| it.modified()).ok();
    if modified("node_modules/.package-lock.json") < modified("package-lock.json") {
        process::run(&mut npm(project, &["ci", "--ignore-scripts"]))?;
    }
    Ok(npm(project, &["exec", "--no", "--", name]))
}

fn npm(directory: &Path, arguments: &[&str]) -> Command {
    let mut npm = Command::new(NPM);
    npm.current_dir(directory).stdin(Stdio::null());
    npm.args(["--no-audit", "--no-fund", "--no-update-notifier"]);
    npm.args(arguments);
    npm
}

fn source() -> PathBuf {
    process::root().join("bindings").join("node")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_main_package_looks_for_every_platforms_package() {
        let list = files::read(&source().join("lib/platform.ts")).unwrap();
        let loader = files::read(&source().join("lib/addon.ts")).unwrap();
        for name in PLATFORMS.iter().map(Platform::npm_package) {
            assert!(list.contains(&format!("'{name}'")), "{name}");
            assert!(loader.contains(&format!("require('{name}')")), "{name}");
        }
    }

    /// The manifest in the repository's root is the one that npm installs from a git URL.
    #[test]
    fn both_manifests_describe_this_version_of_the_same_package() {
        let published_fields = |directory: PathBuf| {
            let manifest = files::read(&directory.join("package.json")).unwrap();
            let fields = manifest.trim_end().trim_end_matches('}').split("\n  \"");
            let fields = fields.map(|field| field.trim_end().trim_end_matches(',').to_owned());
            let private = ["scripts", "devDependencies", "prettier"];
            let is_published = |field: &String| !private.iter().any(|it| field.starts_with(it));
            fields.filter(is_published).collect::<Vec<_>>()
        };
        let fields = published_fields(source());
        assert!(fields.contains(&format!("version\": \"{VERSION}\"")), "{fields:?}");
        assert_eq!(published_fields(process::root()), fields);
    }
}
