//! Builds the Lua scripts. Each store operation is one atomic script that uses the server clock.
//!
//! # Layout
//!
//! Each script is a file in `lua/` that documents its `KEYS`, `ARGV` and replies. Shared code is
//! in `lua/lib/` and is imported with `require('name')`. This module combines a script and its
//! imports using the `lua/runner.lua` template, which gives every file its own scope. To add a
//! library, list it in [`LIBRARIES`].
//!
//! # Failover
//!
//! A reply only confirms what the primary did. Replication is asynchronous, so a failover can lose
//! acknowledged grants, releases, assignments, checkpoints and messages. The scripts limit the
//! damage in three ways:
//!
//! - After possible data loss (see [`crate::identity`]), they grant nothing and declare no member
//!   dead until every lost lease has expired (I2). This assumes that the old primary stops
//!   accepting writes, which requires `min-replicas-to-write` (I8).
//! - Tokens and epochs are never lower than the current server time, so they keep increasing even
//!   if the latest one is lost (K1).
//! - `fence_write.lua` checks the token at the point of the write. This rejects a stale holder as
//!   long as both holders write to the same server.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::Bytes;

/// Includes a file from `lua/`.
macro_rules! lua {
    ($($path:literal),+) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/lua/", $($path,)+ ".lua"))
    };
}

/// Defines a [`Script`] from a [`Kind`] variant and a file name.
macro_rules! script {
    ($kind:ident, $name:literal) => {
        $crate::script::Script::new($name, $crate::script::lua!($name), $crate::script::Kind::$kind)
    };
}
pub(crate) use {lua, script};

macro_rules! libraries {
    ($($name:literal,)*) => {
        &[$(($name, lua!("lib/", $name))),*]
    };
}

/// The name and source of each library that scripts can `require`.
const LIBRARIES: &[(&str, &str)] = libraries![
    "batch",
    "checkpoints",
    "clock",
    "envelope",
    "group_update",
    "identity",
    "lease_changes",
    "lease_cleanup",
    "leases",
    "log",
    "members",
    "netstring",
    "numbers",
    "quarantine",
    "tombstones",
    "wait_queue",
];

const RUNNER: &str = lua!("runner");
const DRY_RUN: &str = lua!("lib/dry_run");

/// A Lua script. Its first key is always the identity key.
#[derive(Debug)]
pub(crate) struct Script {
    name: &'static str,
    body: &'static str,
    kind: Kind,
    /// Whether the script only writes to repair or initialize what it reads.
    is_read: bool,
    is_takeover: bool,
    command: EvalCommand,
    sha: OnceLock<String>,
    /// The script's dry run for each [`EvalCommand`].
    dry_runs: [OnceLock<Box<Script>>; 2],
}

/// The command that runs a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EvalCommand {
    Eval,
    /// Needs Redis 7, but no write permission on the script's keys.
    EvalReadOnly,
}

/// How a script must be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Safe to run even after data loss.
    Unchecked,
    /// Calls `identity.check`, so it needs the identity arguments.
    ChecksIdentity,
    /// Like `ChecksIdentity`, and may also grant or renew a lease.
    Grants,
    /// Runs with its writes disabled. The caller supplies all arguments.
    DryRun,
}

impl Script {
    pub(crate) const fn new(name: &'static str, body: &'static str, kind: Kind) -> Self {
        Self {
            name,
            body,
            kind,
            is_read: false,
            is_takeover: false,
            command: EvalCommand::Eval,
            sha: OnceLock::new(),
            dry_runs: [OnceLock::new(), OnceLock::new()],
        }
    }

    /// Marks a script whose reply is still correct if its writes are skipped.
    pub(crate) const fn reads(mut self) -> Self {
        self.is_read = true;
        self
    }

    /// Marks a script whose reply can give the caller another process's lease, name or shards (I8).
    pub(crate) const fn takes_over(mut self) -> Self {
        self.is_takeover = true;
        self
    }

    pub(crate) fn is_takeover(&self) -> bool {
        self.is_takeover
    }

    /// Returns this script without its writes, or `None` if writing is its purpose.
    pub(crate) fn dry_run(&'static self, command: EvalCommand) -> Option<&'static Self> {
        if !self.is_read && self.kind != Kind::DryRun {
            return None;
        }
        let dry_run = self.dry_runs[command as usize].get_or_init(|| {
            Box::new(Self { command, ..Self::new(self.name, self.body, Kind::DryRun) })
        });
        Some(dry_run.as_ref())
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Returns whether the identity arguments must be appended to the script's arguments.
    pub(crate) fn checks_identity(&self) -> bool {
        matches!(self.kind, Kind::ChecksIdentity | Kind::Grants)
    }

    /// Returns whether the script may grant or renew a lease.
    pub(crate) fn grants(&self) -> bool {
        self.kind == Kind::Grants
    }

    /// Builds an `EVALSHA` command.
    pub(crate) fn by_hash(&'static self, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
        let sha =
            self.sha.get_or_init(|| sha1_smol::Sha1::from(self.source()).digest().to_string());
        let name = match self.command {
            EvalCommand::Eval => "EVALSHA",
            EvalCommand::EvalReadOnly => "EVALSHA_RO",
        };
        command(name, sha.as_str().into(), keys, args)
    }

    /// Builds an `EVAL` command, which also caches the script on the server.
    pub(crate) fn by_source(&self, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
        let name = match self.command {
            EvalCommand::Eval => "EVAL",
            EvalCommand::EvalReadOnly => "EVAL_RO",
        };
        command(name, self.source().into(), keys, args)
    }

    /// Returns the complete source to send to Redis.
    fn source(&self) -> String {
        let libraries: Vec<String> = dependencies(self.body)
            .iter()
            .map(|(name, source)| format!("{name} = function()\n{source}end,"))
            .collect();
        let source = RUNNER
            .replace("--[[LIBRARIES]]", &libraries.join("\n"))
            .replace("--[[SCRIPT]]", self.body);
        if self.kind == Kind::DryRun {
            return format!("local redis = (function()\n{DRY_RUN}end)()\n{source}");
        }
        debug_assert_eq!(
            self.body.contains("identity.check("),
            self.checks_identity(),
            "script `{}` is declared with the wrong kind",
            self.name
        );
        source
    }
}

/// Returns the libraries that a script and the runner import, directly or indirectly.
fn dependencies(script: &str) -> BTreeMap<&'static str, &'static str> {
    let mut libraries = BTreeMap::new();
    let mut pending = vec![RUNNER, script];
    while let Some(importer) = pending.pop() {
        for &(name, source) in LIBRARIES {
            let is_imported = importer.contains(&format!("require('{name}')"));
            if is_imported && !libraries.contains_key(name) {
                libraries.insert(name, source);
                pending.push(source);
            }
        }
    }
    libraries
}

fn command(name: &'static str, script: Bytes, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
    let count = keys.len().to_string().into();
    [&[name.into(), script, count], keys, args].concat()
}

#[cfg(test)]
mod tests;
