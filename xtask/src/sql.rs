//! `cargo xtask sql`: generates the next Postgres migration from `coordinator-postgres/sql/current`.
//! `coordinator-postgres/sql/README.md` describes the workflow.
//!
//! The `postgres` integration test also compiles `catalog`, `lexer` and `migration`, to run their
//! output on a server. They must not use the rest of xtask.

mod catalog;
mod lexer;
mod migration;
mod mistakes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::process;
use catalog::File;
use migration::GENERATED;

/// The list of migrations that the library embeds. Like all paths here, it is relative to `sql`.
const STEPS: &str = "../src/schema/steps.rs";

/// Lists the released migrations and their checksums.
const RELEASED: &str = "released.txt";

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    let sql = Sources(process::root().join("coordinator-postgres/sql"));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match arguments[..] {
        [] => sql.update(),
        ["--check"] => sql.check(),
        ["--release"] => sql.release(),
        _ => {
            let usage = "usage: cargo xtask sql [--check | --release]";
            return Err(Error::Usage(usage.to_owned()));
        }
    };
    println!("{}", outcome.map_err(Error::Unexpected)?);
    Ok(())
}

/// The `sql` directory.
struct Sources(PathBuf);

/// The next migration, and the writes that bring the generated files up to date.
struct Plan {
    version: usize,
    /// Empty if the schema is the same as in the last release.
    files: Vec<File>,
    /// The correct text of each stale file, or `None` if the file shouldn't exist.
    stale: BTreeMap<String, Option<String>>,
}

impl Plan {
    fn summary(&self) -> String {
        if self.files.is_empty() {
            return format!("no changes since migration {}", self.version - 1);
        }
        let files = self.files.iter().map(|file| format!("\n  sql/{}", file.path));
        let files = files.collect::<Vec<_>>().concat();
        format!("migration {} is up to date, and unreleased:{files}", self.version)
    }
}

impl Sources {
    fn update(&self) -> Result<String, String> {
        let plan = self.plan()?;
        let directory = self.0.join(format!("{:04}", plan.version));
        if !plan.files.is_empty() {
            fs::create_dir_all(&directory).map_err(cannot("create", &directory))?;
        }
        for (path, text) in &plan.stale {
            let path = self.0.join(path);
            match text {
                Some(text) => fs::write(&path, text).map_err(cannot("write", &path))?,
                None => fs::remove_file(&path).map_err(cannot("remove", &path))?,
            }
        }
        if fs::read_dir(&directory).is_ok_and(|mut entries| entries.next().is_none()) {
            fs::remove_dir(&directory).map_err(cannot("remove", &directory))?;
        }
        Ok(plan.summary())
    }

    fn check(&self) -> Result<String, String> {
        Ok(self.applied_plan()?.summary())
    }

    /// Freezes the unreleased migration, so that later changes go to the next one.
    fn release(&self) -> Result<String, String> {
        let plan = self.applied_plan()?;
        if plan.files.is_empty() {
            return Ok(plan.summary());
        }
        let record = record(plan.version, &plan.files);
        let list = format!("{}\n{record}\n", self.read(RELEASED)?.text.trim_end());
        let path = self.0.join(RELEASED);
        fs::write(&path, list).map_err(cannot("write", &path))?;
        Ok(format!("migration {} is now released", plan.version))
    }

    fn applied_plan(&self) -> Result<Plan, String> {
        let plan = self.plan()?;
        if plan.stale.is_empty() {
            return Ok(plan);
        }
        let paths: Vec<_> = plan.stale.into_keys().collect();
        Err(format!(
            "generated files are out of date ({}); run `cargo xtask sql`, which overwrites any \
             edits to them",
            paths.join(", ")
        ))
    }

    fn plan(&self) -> Result<Plan, String> {
        let mut steps = self.released()?;
        let version = steps.len() + 1;
        let is_misplaced = |name: &String| {
            let number = name.parse::<usize>();
            number.is_ok_and(|it| it > version || *name != format!("{it:04}"))
        };
        if let Some(name) = self.names("")?.into_iter().find(is_misplaced) {
            return Err(format!(
                "sql/{name} is not a released migration or the next one; move its files to sql/{version:04}"
            ));
        }
        let (generated, hand_written): (Vec<_>, Vec<_>) =
            self.migration(version)?.into_iter().partition(|file| file.path.ends_with(GENERATED));
        let current = self.files("current")?;
        let files = migration::generate(version, &steps.concat(), &current, &hand_written)?;
        mistakes::check(&current, &hand_written)?;
        if !files.is_empty() {
            steps.push(files.clone());
        }

        let mut stale: BTreeMap<_, _> = generated.into_iter().map(|it| (it.path, None)).collect();
        stale.extend(files.iter().map(|it| (it.path.clone(), Some(it.text.clone()))));
        stale.insert(STEPS.to_owned(), Some(steps_module(&steps)));
        stale
            .retain(|path, text| text.is_none() || self.read(path).ok().map(|it| it.text) != *text);
        Ok(Plan { version, files, stale })
    }

    /// Reads the released migrations, and fails if any has changed.
    fn released(&self) -> Result<Vec<Vec<File>>, String> {
        let list = self.read(RELEASED)?.text;
        let records = list.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
        let verified = |(version, recorded): (usize, &str)| {
            let files = self.migration(version)?;
            if record(version, &files) == recorded {
                return Ok(files);
            }
            Err(format!(
                "migration {version} is released, but its files don't match sql/{RELEASED}; \
                 revert them, and make the change in `sql/current` or the next migration"
            ))
        };
        (1..).zip(records).map(verified).collect()
    }

    /// Reads a migration's files in the order they run.
    fn migration(&self, version: usize) -> Result<Vec<File>, String> {
        let mut files = self.files(&format!("{version:04}"))?;
        let is_numbered = |file: &File| {
            matches!(file.path.as_bytes()[4..], [b'/', b'0'..=b'9', b'0'..=b'9', b'_', ..])
        };
        if let Some(File { path, .. }) = files.iter().find(|file| !is_numbered(file)) {
            return Err(format!(
                "sql/{path} needs a two-digit prefix, such as `10_` to run before the functions \
                 or `60_` to run after them"
            ));
        }
        // The first two migrations share this file.
        if version <= 2 {
            files.insert(0, self.read("memory.sql")?);
        }
        Ok(files)
    }

    fn files(&self, directory: &str) -> Result<Vec<File>, String> {
        let mut names = self.names(directory)?;
        names.retain(|name| Path::new(name).extension().is_some_and(|it| it == "sql"));
        let read = |name: &String| self.read(&format!("{directory}/{name}"));
        names.iter().map(read).collect()
    }

    /// Lists a directory in order. A missing directory counts as empty.
    fn names(&self, directory: &str) -> Result<Vec<String>, String> {
        let path = self.0.join(directory);
        let mut names = Vec::new();
        if path.exists() {
            for entry in fs::read_dir(&path).map_err(cannot("list", &path))? {
                let name = entry.map_err(cannot("list", &path))?.file_name();
                names.push(name.to_string_lossy().into_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    fn read(&self, path: &str) -> Result<File, String> {
        let full = self.0.join(path);
        let text = fs::read_to_string(&full).map_err(cannot("read", &full))?;
        let path = path.to_owned();
        Ok(File { path, text })
    }
}

/// Returns a migration's line in [`RELEASED`]. The checksum is FNV-1a, which is enough to detect
/// accidents.
fn record(version: usize, files: &[File]) -> String {
    let parts = files.iter().flat_map(|it| [&*it.path, "\0", &*it.text, "\0"]);
    let checksum = parts.flat_map(str::bytes).fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{version:04} {checksum:016x}")
}

/// Returns the source of [`STEPS`].
fn steps_module(steps: &[Vec<File>]) -> String {
    let mut lines = Vec::new();
    for (version, files) in (1..).zip(steps) {
        let include = |file: &File| format!("        include_str!(\"../../sql/{}\"),", file.path);
        lines.push(format!("    ({version}, &["));
        lines.extend(files.iter().map(include));
        lines.push("    ]),".to_owned());
    }
    format!(
        "//! The list of migrations. Generated by `cargo xtask sql`; do not edit.\n\n\
         /// The schema version this build requires. Newer versions also work because migrations are\n\
         /// additive.\n\
         pub(crate) const VERSION: i32 = {};\n\n\
         #[rustfmt::skip]\n\
         pub(super) const STEPS: &[super::Step] = &[\n{}\n];\n",
        steps.len(),
        lines.join("\n")
    )
}

fn cannot(action: &str, path: &Path) -> impl FnOnce(std::io::Error) -> String + use<> {
    let operation = format!("{action} {}", path.display());
    move |error| format!("cannot {operation}: {error}")
}
