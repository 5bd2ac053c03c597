//! Decides how much of a store URL can be shown after a failure to connect.

use std::error::Error;

use coordinator_core::__private::only_scheme;
use coordinator_core::without_passwords;

/// Returns `url` without its passwords, or only its scheme if `error` says that it is invalid.
pub fn shown_url(url: &str, error: &(dyn Error + 'static)) -> String {
    let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
    if causes.any(is_invalid_url) { only_scheme(url) } else { without_passwords(url) }
}

#[allow(unused_variables, reason = "every store is feature-gated")]
fn is_invalid_url(error: &(dyn Error + 'static)) -> bool {
    #[cfg(feature = "postgres")]
    if let Some(error) = error.downcast_ref() {
        use coordinator_postgres::ConnectError::{BadSchema, BadSetting, BadUrl};
        return matches!(error, &(BadUrl { .. } | BadSetting { .. } | BadSchema { .. }));
    }
    #[cfg(feature = "redis")]
    if let Some(error) = error.downcast_ref() {
        use coordinator_redis::ConnectError::{BadSetting, BadUrl};
        return matches!(error, &(BadUrl { .. } | BadSetting { .. }));
    }
    #[cfg(feature = "mysql")]
    if let Some(error) = error.downcast_ref() {
        use coordinator_mysql::ConnectError::{BadSetting, BadUrl};
        return matches!(error, &(BadUrl { .. } | BadSetting { .. }));
    }
    #[cfg(feature = "kubernetes-unversioned")]
    if let Some(error) = error.downcast_ref() {
        use coordinator_kubernetes::ConnectError::{BadSetting, BadUrl};
        return matches!(error, &(BadUrl(_) | BadSetting(_)));
    }
    #[cfg(feature = "sqlite")]
    if let Some(coordinator_sqlite::ConnectError::BadUrl(_)) = error.downcast_ref() {
        return true;
    }
    false
}
