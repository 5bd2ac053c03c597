//! Connects to a cluster and builds the backend.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{
    Closer, Precompiled, closed_by, inspect_clockless, read_only_clockless, without_probe,
};
use coordinator_backend_kit::clockless::{ClocklessBackend, ClocklessStore as _, RecordName};
use coordinator_backend_kit::lenient_timeout;
use coordinator_core::{Backend, BoxError};
use k8s_openapi::apimachinery::pkg::version::Info;
use kube::Client;

use crate::api::Api;
use crate::config::{KubernetesConfig, check_label};
use crate::connection::Connection;
use crate::error::{ConnectError, is_full};
use crate::names::Names;
use crate::permissions;
use crate::store::LeaseStore;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A backend that stores its records in one namespace's Leases. Clones share a client and a watch.
#[derive(Clone)]
pub struct KubernetesBackend {
    backend: Backend,
    api: Arc<Api>,
}

impl KubernetesBackend {
    /// Connects with a kubeconfig or the pod's service account, and checks its permissions. If the
    /// API server later rejects the credentials, the backend reloads them.
    ///
    /// TLS uses the process's default rustls provider if one is installed, and otherwise ring. With
    /// the `tls` feature, this also installs ring as the default if there is none.
    pub async fn connect(config: KubernetesConfig) -> Result<Self, ConnectError> {
        config.check()?;
        let connection = Connection::open(config.clone()).await?;
        Self::open(connection, config).await
    }

    /// Like [`connect`](Self::connect), but uses your client and ignores the `kubeconfig`,
    /// `context` and `server` settings.
    ///
    /// The client is responsible for refreshing its credentials, and its runtime must outlive the
    /// backend. kube's retry layer is safe to use: if a retried write fails, the backend reports an
    /// unknown outcome. A custom retry layer must likewise clone the request's extensions before
    /// every attempt. Watches run on the runtime that calls this function, so keep it running.
    ///
    /// The backend can't replace your client's connections. If they go silent, it discards HTTP/1.1
    /// connections one at a time, about two per second. With HTTP/2, enable the client's keep-alive
    /// pings, with a timeout well below your TTL.
    pub async fn with_client(
        client: Client,
        config: KubernetesConfig,
    ) -> Result<Self, ConnectError> {
        config.check()?;
        Self::open(Connection::with_client(client), config).await
    }

    /// Returns the namespace that holds the Leases.
    pub fn namespace(&self) -> &str {
        &self.api.namespace
    }

    /// Returns the client that the backend currently uses. Reloading credentials replaces it.
    pub fn client(&self) -> Client {
        self.api.connection.client()
    }

    /// Fetches the API server's version, such as `v1.34.3`.
    pub async fn server_version(&self) -> Result<String, ConnectError> {
        self.read_version().await
    }

    fn read_version(&self) -> Precompiled<'_, Result<String, ConnectError>> {
        Precompiled::new(async move {
            Ok(with_timeout(self.api.get::<Info>("/version")).await?.git_version)
        })
    }

    fn open(
        connection: Connection,
        config: KubernetesConfig,
    ) -> Precompiled<'static, Result<Self, ConnectError>> {
        Precompiled::new(async move {
            let namespace = config
                .namespace
                .clone()
                .unwrap_or_else(|| connection.client().default_namespace().to_owned());
            check_label("namespace", &namespace)?;
            let api = Arc::new(Api::new(connection, namespace));
            let attempt = || Box::pin(Self::initialize(api.clone(), &config));
            match attempt().await {
                // A starting API server denies every request until it has loaded its Roles, so a denial
                // is only final if the server was ready before the request.
                Err(ConnectError::Forbidden(denial)) => {
                    match with_timeout(api.stream("/readyz")).await {
                        Ok(_) => attempt().await,
                        Err(_) => Err(ConnectError::Unreachable {
                            server: api.connection.server.clone(),
                            reason: format!("it is not ready; if this persists: {denial}"),
                        }),
                    }
                }
                outcome => outcome,
            }
        })
    }

    async fn initialize(api: Arc<Api>, config: &KubernetesConfig) -> Result<Self, ConnectError> {
        let saves_per_second = config.saves_per_second()?;
        let namespace = api.namespace.clone();
        let prefix = config.prefix.clone();
        let names = Arc::new(Names::new(&prefix, &config.shared_leases));
        let store = LeaseStore::new(api.clone(), names.clone());
        let identity_name = RecordName::identity();

        let check_permissions = async {
            if config.is_read_only {
                return Ok(());
            }
            match permissions::check_writes(&api, &names).await {
                // Existing Leases still work, and this process's cleanup can make room.
                Err(error) if is_full(&error) => Ok(()),
                checked => checked,
            }
        };
        let (permissions, identity) =
            tokio::join!(with_timeout(check_permissions), with_timeout(store.load(&identity_name)));
        permissions?;
        let is_initialized = identity?.is_some();
        if !config.migrate && !is_initialized {
            return Err(ConnectError::NotInitialized { namespace, prefix });
        }

        // The ID omits the server's address, which differs inside and outside the cluster.
        let mut builder = ClocklessBackend::new(format!("kubernetes:{namespace}?prefix={prefix}"))
            .trust_empty_store(config.trust_empty_store)
            .cleanup(config.cleanup)
            .checkpoint_rate(saves_per_second);
        if let Some(max_ttl) = config.max_ttl {
            builder = builder.max_ttl(max_ttl);
        }
        builder = inspect_clockless(builder, config.is_inspector);
        if config.is_read_only {
            builder = read_only_clockless(builder);
        }
        if is_initialized {
            // The probe takes nine writes in a row, and needs room for a new Lease.
            builder = without_probe(builder);
        }
        let backend = closed_by(builder, api.connection.closer.clone())
            .connect(store)
            .await
            .map_err(ConnectError::from_request)?;
        Ok(Self { backend, api })
    }
}

/// Like [`KubernetesBackend::connect`], but also returns the means to close the connections.
pub async fn open(config: KubernetesConfig) -> Result<(Backend, Closer), ConnectError> {
    let KubernetesBackend { backend, api } = KubernetesBackend::connect(config).await?;
    Ok((backend, api.connection.closer.clone()))
}

/// Checks that the account could create, update and delete Leases, without writing any.
pub async fn check_writes(
    backend: &KubernetesBackend,
    config: &KubernetesConfig,
) -> Result<(), ConnectError> {
    let names = Names::new(&config.prefix, &config.shared_leases);
    with_timeout(Box::pin(permissions::check_writes(&backend.api, &names))).await
}

impl From<KubernetesBackend> for Backend {
    fn from(kubernetes: KubernetesBackend) -> Self {
        kubernetes.backend
    }
}

impl fmt::Debug for KubernetesBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KubernetesBackend")
            .field("namespace", &self.namespace())
            .finish_non_exhaustive()
    }
}

async fn with_timeout<T>(
    call: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, ConnectError> {
    let response = lenient_timeout(REQUEST_TIMEOUT, call).await.unwrap_or_else(|_| {
        Err(format!("the Kubernetes API server did not respond within {REQUEST_TIMEOUT:?}").into())
    });
    response.map_err(ConnectError::from_request)
}
