//! Several locks, acquired and held as one.

use std::future::ready;
use std::sync::Arc;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::__private::excerpt;
use coordinator_core::machine::lease::Patience;
use coordinator_core::{FencingToken, Key};
use futures_util::FutureExt as _;

use super::batch::{Prefix, take_free};
use super::keys::LOCK;
use super::methods::impl_lock_methods;
use super::request::Request;
use super::{Lock, LockConfig, LockGuard, Mode};
use crate::errors::{AcquireError, NotHeldError};
use crate::lease::{CampaignResult, LeaseView, Role, impl_lease_guard};
use crate::node::inner::NodeInner;

/// A handle to several [`Lock`]s that are held as one. Cheap to clone.
///
/// A call waits for the locks in order of name, so callers can't deadlock by listing them in
/// different orders. It keeps the earlier locks while it waits for a later one. If a name is
/// repeated, only its first occurrence is used.
///
/// Each lock has its own TTL. The shortest stall limit and the longest drain timeout apply to all
/// of them. If one of them [survives restarts](LockConfig::survive_restarts), they all do.
///
/// # Example
/// ```
/// use coordinator_node::{FencingToken, Node, RunError, WorkResult};
/// # async fn move_funds(_: FencingToken, _: FencingToken) -> WorkResult { Ok(()) }
///
/// async fn transfer(node: &Node, from: &str, to: &str) -> Result<(), RunError> {
///     node.locks([from, to])
///         .run(async |held| move_funds(held.token_of(from)?, held.token_of(to)?).await)
///         .await
/// }
/// ```
#[derive(Debug, Clone)]
pub struct MultiLock(Lock);

impl MultiLock {
    /// The maximum number of distinct locks.
    pub const MAX_LOCKS: usize = 256;

    pub(crate) fn new(node: &Arc<NodeInner>, mut locks: Vec<LockConfig>) -> Self {
        // A global order rules out deadlocks (Q6).
        locks.sort_by(|a, b| a.name.cmp(&b.name));
        locks.dedup_by(|a, b| a.name == b.name);
        let names: Vec<_> = locks.iter().map(|lock| lock.name.as_str()).collect();
        let default_ttl = node.context.timing.ttl();
        let default_drain = node.context.drain_timeout;
        let combined = LockConfig {
            ttl: locks.iter().map(|lock| lock.ttl.unwrap_or(default_ttl)).max(),
            drain_timeout: locks
                .iter()
                .map(|lock| lock.drain_timeout.unwrap_or(default_drain))
                .max(),
            stall_limit: locks.iter().filter_map(|lock| lock.stall_limit).min(),
            survive_restarts: locks.iter().any(|lock| lock.survive_restarts),
            ..LockConfig::new(names.join(", "))
        };
        Self(Lock::with_mode(node, combined, Mode::All(locks.into())))
    }
}

impl_lock_methods!(MultiLock, MultiLockGuard, "all the locks");

/// A guard for all the locks of a [`MultiLock`]. Losing one lock loses them all, and dropping the
/// guard releases them in the background.
///
/// Each lock has its own fencing token, so fence a write with [`Self::token_of`] or
/// [`Self::view_of`]. [`Self::view`] has the token of the name that sorts first.
#[derive(Debug)]
#[must_use = "dropping the guard releases the locks"]
pub struct MultiLockGuard(LockGuard);

impl_lease_guard!(@without_token MultiLockGuard);

impl MultiLockGuard {
    /// Returns the named lock's fencing token.
    ///
    /// # Errors
    /// Fails if any of the locks is lost or unconfirmed, or if `name` isn't one of them.
    pub fn token_of(&self, name: &str) -> Result<FencingToken, NotHeldError> {
        Ok(self.view_of(name)?.token()?)
    }

    /// Returns a view of the named lock, for use with a store's fenced writes.
    ///
    /// # Errors
    /// Fails if `name` isn't one of the locks.
    pub fn view_of(&self, name: &str) -> Result<LeaseView, NotHeldError> {
        let key = Key::scoped(&self.0.node.context.group, LOCK, name);
        let Some(held) = self.0.held.each().find(|held| *held.key() == key) else {
            return Err(NotHeldError::UnknownName { name: excerpt(name).into_owned() });
        };
        Ok(LeaseView::new(held.state.clone()))
    }
}

pub(super) fn keys(lock: &Lock, configs: &[LockConfig]) -> Vec<Key> {
    configs.iter().map(|config| Key::scoped(&lock.node.context.group, LOCK, &config.name)).collect()
}

pub(super) fn acquire<'f>(
    lock: &'f Lock,
    configs: &'f [LockConfig],
    patience: Patience,
) -> Precompiled<'f, CampaignResult> {
    Precompiled::new(async move {
        let count = configs.len();
        let max = MultiLock::MAX_LOCKS;
        if !(1..=max).contains(&count) {
            let error = format!("expected between 1 and {max} lock names, but got {count}");
            return Err(AcquireError::rejected(lock.name(), error));
        }

        let requests = configs
            .iter()
            .map(|config| Request::new(lock, config))
            .collect::<Result<Vec<_>, _>>()?;
        let keys = keys(lock, configs);
        let attempt = || async {
            let Prefix { mut held, mut waiting } = match patience {
                Patience::Wait if count > 1 => {
                    let locks = requests.iter().zip(&keys).enumerate();
                    let configs = locks.map(|(index, (request, key))| {
                        request.campaign_config(key, role(index, count), patience)
                    });
                    take_free(&requests[0], configs.collect()).await?
                }
                // Two single attempts could each win part of a batch, and then both give up.
                Patience::Wait | Patience::Once => Prefix::default(),
            };
            for (index, (request, key)) in requests.iter().zip(&keys).enumerate().skip(held.len()) {
                let start = || request.campaign(key, role(index, count), patience).boxed();
                let campaign = waiting.take().unwrap_or_else(start);
                let Some(lease) = request.while_holding(&held, campaign).await? else {
                    request.release(held).await;
                    return Ok(None);
                };
                held.push(lease);
            }
            // A batch's grants arrive in any order, so an early one may have been lost or idle since.
            requests[0].while_holding(&held, ready(Ok(None))).await?;
            let last = held.pop().inspect(|last| last.state.progress());
            Ok(last.map(|last| last.join(held)))
        };
        requests[0].retry(patience, attempt).await
    })
}

/// The work only starts with the last lock (Q7).
fn role(index: usize, count: usize) -> Role {
    if index + 1 == count { Role::Work } else { Role::Part }
}
