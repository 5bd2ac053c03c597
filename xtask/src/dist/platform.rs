//! The platforms that a release covers, and what each package manager calls them.

use std::env::consts;

use crate::error::Error;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Platform {
    /// The Rust target of the Python module and the Node addon.
    pub(super) target: &'static str,
    /// The Rust target of the command, which is static on Linux.
    pub(super) command_target: &'static str,
    /// The platform tag in a wheel's name.
    pub(super) wheel_tag: &'static str,
    /// napi-rs's name for the platform.
    pub(super) npm_suffix: &'static str,
}

/// A host is the first entry that matches it, so glibc comes before musl.
pub(super) static PLATFORMS: [Platform; 7] = [
    Platform {
        target: "x86_64-unknown-linux-gnu",
        command_target: "x86_64-unknown-linux-musl",
        wheel_tag: "manylinux2014_x86_64",
        npm_suffix: "linux-x64-gnu",
    },
    Platform {
        target: "x86_64-unknown-linux-musl",
        command_target: "x86_64-unknown-linux-musl",
        wheel_tag: "musllinux_1_2_x86_64",
        npm_suffix: "linux-x64-musl",
    },
    Platform {
        target: "aarch64-unknown-linux-gnu",
        command_target: "aarch64-unknown-linux-musl",
        wheel_tag: "manylinux2014_aarch64",
        npm_suffix: "linux-arm64-gnu",
    },
    Platform {
        target: "aarch64-unknown-linux-musl",
        command_target: "aarch64-unknown-linux-musl",
        wheel_tag: "musllinux_1_2_aarch64",
        npm_suffix: "linux-arm64-musl",
    },
    Platform {
        target: "aarch64-apple-darwin",
        command_target: "aarch64-apple-darwin",
        wheel_tag: "macosx_11_0_arm64",
        npm_suffix: "darwin-arm64",
    },
    Platform {
        target: "x86_64-apple-darwin",
        command_target: "x86_64-apple-darwin",
        wheel_tag: "macosx_10_12_x86_64",
        npm_suffix: "darwin-x64",
    },
    Platform {
        target: "x86_64-pc-windows-msvc",
        command_target: "x86_64-pc-windows-msvc",
        wheel_tag: "win_amd64",
        npm_suffix: "win32-x64-msvc",
    },
];

impl Platform {
    /// Returns the platforms that this operating system builds.
    pub(super) fn buildable() -> impl Iterator<Item = &'static Self> {
        PLATFORMS.iter().filter(|it| it.os() == consts::OS)
    }

    pub(super) fn host() -> Result<&'static Self, Error> {
        let (os, arch) = (consts::OS, consts::ARCH);
        let found = Self::buildable().find(|it| it.target.starts_with(arch));
        found.ok_or_else(|| Error::Usage(format!("releases don't cover {os} on {arch}")))
    }

    /// Finds a platform by its Rust target, or `host`.
    pub(super) fn named(name: &str) -> Result<&'static Self, Error> {
        if name == "host" {
            return Self::host();
        }
        Self::buildable().find(|it| it.target == name).ok_or_else(|| {
            let known: Vec<_> = Self::buildable().map(|it| it.target).collect();
            let (os, known) = (consts::OS, known.join(", "));
            Error::Usage(format!("cannot build `{name}` on {os}; expected host, {known}"))
        })
    }

    /// Returns the operating system, as [`consts::OS`] names it.
    pub(super) fn os(&self) -> &'static str {
        match self.target.split('-').nth(2) {
            Some("darwin") => "macos",
            Some("windows") => "windows",
            _ => "linux",
        }
    }

    /// npm's spam filter has rejected new unscoped names that end in `win32-x64-msvc`.
    pub(super) fn npm_package(&self) -> String {
        let suffix = self.npm_suffix.replace("win32-x64-msvc", "windows-x64");
        format!("coordinator-fleet-{suffix}")
    }

    pub(super) fn is_musl(&self) -> bool {
        self.target.ends_with("-musl")
    }

    /// Returns the command's file name.
    pub(super) fn executable(&self) -> &'static str {
        match self.os() {
            "windows" => "coordinator.exe",
            _ => "coordinator",
        }
    }
}
