//! Provides Zig as a C compiler and linker, through `cargo-zigbuild`.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::pip;
use crate::error::Error;
use crate::process;

const PACKAGES: [&str; 2] = ["cargo-zigbuild==0.25.1", "ziglang==0.17.1"];

/// The oldest glibc that Linux programs run on, which is also the oldest that Rust supports.
pub(crate) const GLIBC: &str = "2.17";

/// Each Linux target, as Rust and as Zig call it.
const LINUX: [(&str, &str); 4] = [
    ("x86_64-unknown-linux-gnu", "x86_64-linux-gnu"),
    ("x86_64-unknown-linux-musl", "x86_64-linux-musl"),
    ("aarch64-unknown-linux-gnu", "aarch64-linux-gnu"),
    ("aarch64-unknown-linux-musl", "aarch64-linux-musl"),
];

/// The Python module needs two linker flags that Zig only accepts in another form.
const TRANSLATE_FLAGS: &str = r#"for flag; do
  shift
  case $flag in
    -Wl,--wrap=*) flag=-Wl,-wrap,${flag#*=} ;;
    -Wl,-Bsymbolic-functions) flag=-Wl,-Bsymbolic ;;
  esac
  set -- "$@" "$flag"
done"#;

pub(super) type Variables = Vec<(String, OsString)>;

pub(super) struct Zig {
    /// The directory that contains `cargo-zigbuild`.
    pub(super) programs: PathBuf,
}

impl Zig {
    pub(super) fn provide() -> Result<Self, Error> {
        let programs = pip::provide("cross/zig", &PACKAGES)?;
        Ok(Self { programs })
    }

    /// Returns the variables that `cargo-zigbuild` needs.
    pub(super) fn variables(&self) -> Variables {
        let cache = process::target_dir().join("cross/cache");
        let paths = [
            ("CARGO_ZIGBUILD_PYTHON_PATH", self.programs.join("python")),
            ("CARGO_ZIGBUILD_CACHE_DIR", cache.clone()),
            ("ZIG_GLOBAL_CACHE_DIR", cache),
        ];
        paths.map(|(name, path)| (name.into(), path.into())).into()
    }

    /// Returns the variables that make cargo use Zig for every Linux target.
    ///
    /// `cargo zigbuild` and `maturin --zig` would each set a linker of their own, so the Python and
    /// Node packages couldn't share a build. Setting all targets at once keeps the host's linker
    /// the same, so that build scripts are compiled only once.
    pub(super) fn linux_variables(&self) -> Result<Variables, Error> {
        let archiver = self.script("zig-ar", r#"exec cargo-zigbuild zig ar -- "$@""#)?;
        let mut variables = Variables::new();
        for (rust, zig) in LINUX {
            let is_glibc = zig.ends_with("-gnu");
            let target = if is_glibc { format!("{zig}.{GLIBC}") } else { zig.to_owned() };
            let run = format!("exec cargo-zigbuild zig cc -- -fno-sanitize=all -target {target}");
            let body = format!("{TRANSLATE_FLAGS}\n{run} \"$@\"");
            let compiler = self.script(&format!("zig-cc-{target}"), &body)?;
            let name = rust.replace('-', "_");
            variables.extend([
                (format!("AR_{name}"), archiver.clone().into()),
                (format!("CC_{name}"), compiler.clone().into()),
                (cargo_variable(rust, "LINKER"), compiler.into()),
            ]);
        }
        Ok(variables)
    }

    fn script(&self, name: &str, body: &str) -> Result<PathBuf, Error> {
        let (path, text) = (self.programs.join(name), format!("#!/bin/sh\n{body}\n"));
        if !fs::read_to_string(&path).is_ok_and(|current| current == text) {
            fs::write(&path, text).map_err(Error::io(format!("write {}", path.display())))?;
            process::run_silently(Command::new("chmod").arg("+x").arg(&path))?;
        }
        Ok(path)
    }
}

/// Returns the license of the copy of musl that Zig links into static programs.
pub(crate) fn musl_license() -> Result<String, Error> {
    let print = "import importlib.resources as r
print(r.files('ziglang').joinpath('lib/libc/musl/COPYRIGHT').read_text('utf-8'))";
    process::output(
        Command::new(Zig::provide()?.programs.join("python")).args(["-X", "utf8", "-c", print]),
    )
}

/// Returns the name of the variable for one of cargo's `target.TRIPLE` settings.
pub(super) fn cargo_variable(triple: &str, setting: &str) -> String {
    let triple = triple.replace('-', "_").to_uppercase();
    format!("CARGO_TARGET_{triple}_{setting}")
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_that_zig_rejects_are_translated() {
        let script = format!("{TRANSLATE_FLAGS}\nprintf '%s|' \"$@\"");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script, "cc", "a b.o", "-Wl,--wrap=open"]);
        let output = shell.args(["-Wl,-Bsymbolic-functions", "-lc"]).output();
        let flags = String::from_utf8(output.unwrap().stdout).unwrap();
        assert_eq!(flags, "a b.o|-Wl,-wrap,open|-Wl,-Bsymbolic|-lc|");
    }
}
