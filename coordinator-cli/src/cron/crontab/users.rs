//! The user column of system crontabs.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, ensure};

use super::line::split_word;
use crate::cron::job::Job;

/// The IDs of this machine's users, by name.
pub(super) struct Users(BTreeMap<String, u32>);

impl Users {
    pub(super) fn load() -> Self {
        // Minimal containers have no password file.
        let file = fs::read("/etc/passwd").unwrap_or_default();
        let text = String::from_utf8_lossy(&file);
        let users = text.lines().filter_map(|line| {
            let mut fields = line.split(':');
            Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
        });
        Self(users.chain([("root".into(), 0)]).collect())
    }

    /// Removes the user column. Rejects other users, whose jobs would get the wrong privileges.
    pub(super) fn strip<'a>(&self, text: &'a str) -> Result<&'a str> {
        let (user, command) = split_word(text);
        ensure!(
            self.0.contains_key(user),
            "with --system, the time must be followed by a user from /etc/passwd"
        );
        ensure!(
            self.0[user] == rustix::process::geteuid().as_raw(),
            "cannot switch to user `{user}`; run that user's jobs in a separate `coordinator \
             cron` process started as `{user}`"
        );
        Ok(command)
    }

    /// Returns the first word of the command if it looks like a user column.
    pub(super) fn suspect<'a>(&self, job: &'a Job) -> Option<&'a str> {
        let [user, next, ..] = job.command.words()[..] else {
            return None;
        };
        if !self.0.contains_key(user) || next.starts_with(['-', '<', '>', '|', '&']) {
            return None;
        }
        // Names such as `node`, `mysql` and `backup` are common for both users and programs.
        let precedes_path = || next.contains('/') && !job.can_execute(user);
        let is_column = user == "root"
            || matches!(next, "cd" | "." | "if")
            || job.can_execute(next)
            || precedes_path();
        is_column.then_some(user)
    }
}
