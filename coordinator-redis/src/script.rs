//! Scripts that run on the server: one per operation, atomic, judged by the server's clock.
//!
//! A script's answer tells what the *primary* has done. The replicas receive it afterwards, so a
//! fail-over may lose the last answered scripts: a grant, a release, a swap, a position, a message.
//! The scripts do not hide that; they make it harmless where possible:
//!
//! - Scripts that grant something or draw conclusions first check that the server has kept its
//!   data (`identity.lua`). After a loss they do neither for as long as a lost lease may still be
//!   trusted (I2).
//! - Numbers come from the clock and never fall below it, so they rise even if the last one is lost
//!   (K1).
//! - The data that a lost lease *guarded* cannot be protected that way. A lock says who may act,
//!   and is wrong for as long as its holder is mistaken. A token that is compared where the data is
//!   written (`fence_write.lua`) is never mistaken there.

use std::sync::OnceLock;

use bytes::Bytes;

/// The text of a file in `lua/`.
macro_rules! lua {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/lua/", $name, ".lua"))
    };
}

/// A script of the texts in brackets, and then the file in `lua/` that names it. `$new` is the
/// constructor: [`Script::granting`], [`Script::with_identity_check`] or
/// [`Script::without_identity_check`].
macro_rules! script {
    ($new:ident, [$($before:expr),*], $name:literal) => {
        $crate::script::Script::$new($name, &[$($before,)* $crate::script::lua!($name)])
    };
}
pub(crate) use {lua, script};

/// The clock and helper functions, which precede every script.
const PREAMBLE: &str = lua!("preamble");
/// Wraps the reply of every script: see [`crate::reply::ScriptReply`].
const EPILOGUE: &str = lua!("epilogue");
/// The check of the store identity, for the scripts that need it.
pub(crate) const IDENTITY: &str = lua!("identity");

/// Pieces of Lua, in order.
type Texts = &'static [&'static str];

/// One script. Its first key is the identity of its hash tag.
#[derive(Debug)]
pub(crate) struct Script {
    name: &'static str,
    body: Texts,
    kind: Kind,
    sha: OnceLock<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Unchecked,
    ChecksIdentity,
    Grants,
}

impl Script {
    /// A script that checks the store identity, and then grants or renews a lease.
    pub(crate) const fn granting(name: &'static str, body: Texts) -> Self {
        Self::of(name, body, Kind::Grants)
    }

    /// A script that draws conclusions from the data, and so checks the store identity first.
    pub(crate) const fn with_identity_check(name: &'static str, body: Texts) -> Self {
        Self::of(name, body, Kind::ChecksIdentity)
    }

    /// A script that is correct even if the store has lost its data.
    pub(crate) const fn without_identity_check(name: &'static str, body: Texts) -> Self {
        Self::of(name, body, Kind::Unchecked)
    }

    const fn of(name: &'static str, body: Texts, kind: Kind) -> Self {
        Self {
            name,
            body,
            kind,
            sha: OnceLock::new(),
        }
    }

    /// The name for logs.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Whether the script checks the identity. Then its last arguments are the identity's.
    pub(crate) fn checks_identity(&self) -> bool {
        self.kind != Kind::Unchecked
    }

    /// Whether the script may grant or renew a lease.
    pub(crate) fn grants(&self) -> bool {
        self.kind == Kind::Grants
    }

    /// The command that runs the script by its SHA-1 hash, if the server knows it.
    pub(crate) fn by_hash(&'static self, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
        let sha = || sha1_smol::Sha1::from(self.text()).digest().to_string();
        command(
            "EVALSHA",
            self.sha.get_or_init(sha).as_str().into(),
            keys,
            args,
        )
    }

    /// The command that sends the whole script, and runs it.
    pub(crate) fn by_text(&self, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
        command("EVAL", self.text().into(), keys, args)
    }

    fn text(&self) -> String {
        let identity = if self.checks_identity() { IDENTITY } else { "" };
        let body = self.body.concat();
        format!("{PREAMBLE}local function main()\n{identity}{body}end\n{EPILOGUE}")
    }
}

fn command(name: &'static str, script: Bytes, keys: &[Bytes], args: &[Bytes]) -> Vec<Bytes> {
    let count = keys.len().to_string().into();
    [&[name.into(), script, count], keys, args].concat()
}
