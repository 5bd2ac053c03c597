//! The methods that all guards share, with the same meaning.

use std::sync::Arc;

use super::LeaseState;

/// Implements the methods that guards and views have. The type needs a method
/// `state(&self) -> &Arc<LeaseState>`.
macro_rules! impl_lease_view {
    ($guard:ty) => {
        impl $guard {
            /// The fencing token to send with every effect. Returns an error from the instant at
            /// which trust ends, and for as long as the store may have granted the lease to another
            /// ([`Unconfirmed`]).
            ///
            /// [`Unconfirmed`]: coordinator_core::LostCause::Unconfirmed
            pub fn token(&self) -> Result<coordinator_core::FencingToken, coordinator_core::Lost> {
                self.state().token()
            }

            /// How long the lease is trusted unless it is renewed. Zero once it is lost, and while
            /// it is unconfirmed. Use it as the timeout of the next operation.
            pub fn trust_left(&self) -> std::time::Duration {
                self.state().trust_left()
            }

            /// Ends when the lease is lost: the work must stop. Does not end while the lease is
            /// only unconfirmed. Cancel safe.
            pub fn lost(
                &self,
            ) -> impl Future<Output = coordinator_core::Lost> + Send + 'static + use<> {
                let state = self.state().clone();
                async move { state.lost().await }
            }

            /// Ends when the work is asked to finish: at a shutdown, a revocation or a transfer.
            /// Cancel safe.
            pub fn draining(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
                let state = self.state().clone();
                async move { state.draining().await }
            }

            /// Runs `f`, and drops it the moment the lease is lost. While the lease is unconfirmed,
            /// `f` is not polled.
            ///
            /// # Errors
            /// The cause of the loss.
            pub async fn run<F: Future>(&self, f: F) -> Result<F::Output, coordinator_core::Lost> {
                self.state().run(f).await
            }

            /// Waits for `f`. Returns `None` when the work should finish: it is asked to, or the
            /// lease is lost. Wrap the wait for work in this call, not the work itself. This wait
            /// counts as progress. While the lease is unconfirmed, `f` is not polled, and the call
            /// does not return. As cancel safe as `f`.
            #[must_use = "`None` says: finish"]
            pub async fn until_drain<F: Future>(&self, f: F) -> Option<F::Output> {
                self.state().until_drain(f).await
            }

            /// Reports progress. With a stall limit, the lease is renewed only while progress is
            /// reported.
            pub fn progress(&self) {
                self.state().progress();
            }
        }

        impl coordinator_core::LeaseGuard for $guard {
            fn lease(&self) -> Result<&coordinator_core::Lease, coordinator_core::Lost> {
                self.state().lease()
            }
        }
    };
}
pub(crate) use impl_lease_view;

/// Implements the common methods of `Leadership`, `LockGuard`, `OwnedShard` and `DenseShard`: those
/// of a view, and two more.
macro_rules! impl_lease_guard {
    ($guard:ty) => {
        $crate::lease::impl_lease_view!($guard);

        impl $guard {
            /// Returns `true` at once, then once every `period`; `false` means that the work should
            /// finish. Counts as progress. Missed ticks are not made up for. A guard has one timer,
            /// so use `tokio::time::interval` for a second period. Cancel safe.
            #[must_use = "`false` says: finish"]
            pub async fn tick(&self, period: std::time::Duration) -> bool {
                self.state().tick(period).await
            }

            /// A view with the same read methods, for helper tasks. It does not keep the lease
            /// alive.
            pub fn view(&self) -> $crate::lease::LeaseView {
                $crate::lease::LeaseView::new(self.state().clone())
            }
        }
    };
}
pub(crate) use impl_lease_guard;

/// A read-only view of a lease for helper tasks, with the same methods as the guard. It does not
/// keep the lease alive, and reports the loss when the lease has ended. If the async runtime ends
/// first, the view trusts the lease until its ttl is nearly over, and nobody takes over meanwhile.
///
/// # Example
/// ```
/// use coordinator_node::Leadership;
///
/// fn report_the_end(term: &Leadership) {
///     let view = term.view();
///     tokio::spawn(async move { println!("{}", view.lost().await) });
/// }
/// ```
#[derive(Debug, Clone)]
pub struct LeaseView(Arc<LeaseState>);

impl LeaseView {
    pub(crate) fn new(state: Arc<LeaseState>) -> Self {
        Self(state)
    }

    fn state(&self) -> &Arc<LeaseState> {
        &self.0
    }
}

impl_lease_view!(LeaseView);
