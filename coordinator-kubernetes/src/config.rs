//! Configuration and URL parsing.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use coordinator_backend_kit::__private::{Parameter, Query, UrlResult};
use coordinator_core::__private::{excerpt, percent_decoded, url_mistake};
use coordinator_core::{Group, Key, MIN_TTL};
use http::Uri;

use crate::error::ConnectError;

/// Configuration for a Kubernetes backend. See the [crate documentation](crate) for an example.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct KubernetesConfig {
    pub(crate) namespace: Option<String>,
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) context: Option<String>,
    server: Option<String>,
    pub(crate) prefix: String,
    pub(crate) max_ttl: Option<Duration>,
    /// Set by [`inspect_only`](crate::__private::inspect_only).
    pub(crate) is_inspector: bool,
    /// Set by [`read_only`](crate::__private::read_only).
    pub(crate) is_read_only: bool,
    pub(crate) trust_empty_store: bool,
    pub(crate) cleanup: bool,
    pub(crate) migrate: bool,
    checkpoint_rate: u32,
    pub(crate) shared_leases: Vec<(Key, String)>,
}

impl Default for KubernetesConfig {
    fn default() -> Self {
        Self::new()
    }
}

impl KubernetesConfig {
    /// Creates a configuration with the default settings.
    pub fn new() -> Self {
        Self {
            namespace: None,
            kubeconfig: None,
            context: None,
            server: None,
            prefix: "coordinator".to_owned(),
            max_ttl: None,
            is_inspector: false,
            is_read_only: false,
            trust_empty_store: false,
            cleanup: true,
            migrate: true,
            checkpoint_rate: 20,
            shared_leases: Vec::new(),
        }
    }

    /// Parses a URL such as `kubernetes:` or `kubernetes:billing?max_ttl=1m`, where `billing` is
    /// the namespace. The parameters have the same names as this type's methods.
    pub fn from_url(url: &str) -> Result<Self, ConnectError> {
        let config = Self::parse(url).map_err(|error| ConnectError::BadUrl(error.to_string()))?;
        config.check()?;
        Ok(config)
    }

    /// Sets the namespace, which must exist. Default: the pod's or the kubeconfig context's.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = Some(namespace.into());
        self
    }

    /// Uses only this kubeconfig. Default: `KUBECONFIG`, then `~/.kube/config`, then the pod's
    /// service account.
    pub fn kubeconfig(mut self, path: impl Into<PathBuf>) -> Self {
        self.kubeconfig = Some(path.into());
        self
    }

    /// Selects a kubeconfig context. Default: the context that is current when you connect.
    pub fn context(mut self, name: impl Into<String>) -> Self {
        self.context = Some(name.into());
        self
    }

    /// Overrides the API server's `https://` URL, like `kubectl --server`. Use this for a tunnel.
    pub fn server(mut self, url: impl Into<String>) -> Self {
        self.server = Some(url.into());
        self
    }

    /// Sets the prefix of all Lease names. Stores with different prefixes are independent, and
    /// don't receive each other's renewals. Default: `coordinator`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets the maximum TTL, which is also the length of the quarantine after data loss. All
    /// processes should use the same value. Default: the stored value, or 30 s for a new store.
    ///
    /// A value below the store's is rejected. With a higher one, TTLs stay limited to the store's
    /// value until you [raise](coordinator_core::StoreChange::RaiseMaxTtl) it.
    pub fn max_ttl(mut self, max_ttl: Duration) -> Self {
        self.max_ttl = Some(max_ttl);
        self
    }

    /// Skips the quarantine if the store is empty at startup. Default: false.
    ///
    /// Without this option, a new store grants no leases for `max_ttl`, because it is
    /// indistinguishable from one whose Leases were deleted while they were held.
    pub fn trust_empty_store(mut self, trust: bool) -> Self {
        self.trust_empty_store = trust;
        self
    }

    /// Sets whether this process deletes the Leases of free locks after 2 minutes, and those of
    /// departed members after an hour. A longer `max_ttl` delays this. Default: true.
    pub fn cleanup(mut self, enabled: bool) -> Self {
        self.cleanup = enabled;
        self
    }

    /// Sets whether connecting initializes an empty store. If `false`, it fails with
    /// [`ConnectError::NotInitialized`] instead. Default: true.
    pub fn migrate(mut self, enabled: bool) -> Self {
        self.migrate = enabled;
        self
    }

    /// Limits this process's checkpoint saves per second, to protect the cluster's etcd. Further
    /// saves wait. Up to 30 s of unused allowance can be spent in a burst. Each 4 KiB of a
    /// position counts as one save. Default: 20.
    pub fn checkpoint_rate(mut self, saves_per_second: u32) -> Self {
        self.checkpoint_rate = saves_per_second;
        self
    }

    /// Runs an election on the Lease named `lease`, so that client-go electors can take part. That
    /// Lease is never deleted. The URL equivalent is `shared_lease=GROUP/ELECTION:LEASE`.
    ///
    /// Every process needs the same mapping; one without it runs a separate election. Don't give a
    /// member the identity of a running client-go elector, which would treat the Lease as its own.
    /// client-go before v0.27 ignores the stored duration, so keep the TTL at least a second below
    /// its `LeaseDuration`.
    pub fn shared_lease(
        mut self,
        group: impl Into<Group>,
        election: &str,
        lease: impl Into<String>,
    ) -> Self {
        let key = Key::scoped(&group.into(), "election", election);
        self.shared_leases.push((key, lease.into()));
        self
    }

    /// Returns the value of [`Self::trust_empty_store`].
    pub fn trusts_empty_store(&self) -> bool {
        self.trust_empty_store
    }

    fn parse(url: &str) -> UrlResult<Self> {
        let rest = url
            .strip_prefix("kubernetes:")
            .ok_or_else(|| url_mistake(url).unwrap_or("it must start with `kubernetes:`"))?;
        let (namespace, query) = rest.split_once('?').unwrap_or((rest, ""));
        let namespace = namespace.trim_matches('/');
        if namespace.contains([':', '@', '/', '.', '=']) {
            return Err("use `kubernetes:NAMESPACE?PARAMETERS`; the address and credentials come \
                        from the kubeconfig or the pod"
                .into());
        }
        let mut config = Self::new();
        config.namespace = (!namespace.is_empty()).then(|| namespace.to_owned());
        config.with_parameters(Query::parse(query))
    }

    fn with_parameters(mut self, mut query: Query) -> UrlResult<Self> {
        let nonempty = |parameter: &Parameter| match parameter.value.as_str() {
            "" => Err(parameter.expected("a nonempty value")),
            value => Ok(value.to_owned()),
        };
        self.kubeconfig = query.take_with(&["kubeconfig"], nonempty)?.map(Into::into);
        self.context = query.take_with(&["context"], nonempty)?;
        self.server = query.take("server")?;
        self.max_ttl = query.take_max_ttl()?;
        query.set("prefix", &mut self.prefix)?;
        query.set("trust_empty_store", &mut self.trust_empty_store)?;
        query.set("cleanup", &mut self.cleanup)?;
        query.set("migrate", &mut self.migrate)?;
        query.set("checkpoint_rate", &mut self.checkpoint_rate)?;
        query.skip_tls_strict()?;
        for parameter in query.take_all(&["shared_lease"])? {
            let SharedLease { group, election, lease } = split_shared_lease(parameter.encoded())
                .ok_or_else(|| parameter.expected("`GROUP/ELECTION:LEASE`"))?;
            self = self.shared_lease(group, &election, lease);
        }
        query.finish(&[], "kubernetes")?;
        Ok(self)
    }

    pub(crate) fn check(&self) -> Result<(), ConnectError> {
        check_label("prefix", &self.prefix)?;
        if let Some(namespace) = &self.namespace {
            check_label("namespace", namespace)?;
        }
        let allowed = MIN_TTL..=Duration::from_hours(24);
        if self.max_ttl.is_some_and(|max_ttl| !allowed.contains(&max_ttl)) {
            return Err(ConnectError::BadSetting(format!(
                "max_ttl must be between {MIN_TTL:?} and 24h"
            )));
        }
        self.saves_per_second()?;
        self.server_uri()?;
        self.check_shared_leases()
    }

    pub(crate) fn saves_per_second(&self) -> Result<NonZeroU32, ConnectError> {
        NonZeroU32::new(self.checkpoint_rate)
            .ok_or_else(|| ConnectError::BadSetting("checkpoint_rate must be at least 1".into()))
    }

    pub(crate) fn server_uri(&self) -> Result<Option<Uri>, ConnectError> {
        let Some(url) = &self.server else {
            return Ok(None);
        };
        match url.parse() {
            Ok(uri) if url.starts_with("https://") && !url.contains('@') => Ok(Some(uri)),
            Ok(_) | Err(_) => Err(ConnectError::BadSetting(
                "server must have the form `https://HOST:PORT`".into(),
            )),
        }
    }

    fn check_shared_leases(&self) -> Result<(), ConnectError> {
        for (index, (key, lease)) in self.shared_leases.iter().enumerate() {
            let earlier = &self.shared_leases[..index];
            let problem = if lease.len() > 253 || !lease.split('.').all(is_dns_word) {
                "has an invalid name; use up to 253 lowercase letters, digits, `-` and `.`"
            } else if lease.strip_prefix(&self.prefix) == Some("-identity") {
                "holds the store identity; use another name or prefix"
            } else if earlier
                .iter()
                .any(|(other_key, other_lease)| other_key == key || other_lease == lease)
            {
                "conflicts with an earlier `shared_lease`; map each election and Lease only once"
            } else {
                continue;
            };
            return Err(ConnectError::BadSetting(format!("Lease `{}` {problem}", excerpt(lease))));
        }
        Ok(())
    }
}

/// The parts of a `shared_lease` parameter.
struct SharedLease {
    group: String,
    election: String,
    lease: String,
}

/// Splits before decoding, so that a name can contain an escaped separator.
fn split_shared_lease(encoded: &str) -> Option<SharedLease> {
    let (group, rest) = encoded.split_once('/')?;
    let (election, lease) = rest.rsplit_once(':')?;
    let decode = |text| percent_decoded(text).filter(|decoded| !decoded.is_empty());
    Some(SharedLease { group: decode(group)?, election: decode(election)?, lease: decode(lease)? })
}

/// Checks that a setting is a DNS label, which makes it safe in paths, names and selectors.
pub(crate) fn check_label(setting: &str, value: &str) -> Result<(), ConnectError> {
    if value.len() <= 63 && is_dns_word(value) {
        return Ok(());
    }
    Err(ConnectError::BadSetting(format!(
        "invalid {setting} `{}`; use 1 to 63 lowercase letters, digits and `-`, starting and \
         ending with a letter or digit",
        excerpt(value)
    )))
}

fn is_dns_word(text: &str) -> bool {
    !text.is_empty()
        && text.trim_matches('-') == text
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}
