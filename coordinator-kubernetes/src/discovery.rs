//! Builds a client from a kubeconfig or the pod's service account. All calls are blocking.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, io};

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::config::{Kubeconfig, KubeconfigError};
use kube::{Client, Config};

use crate::config::KubernetesConfig;
use crate::credentials::Credentials;
use crate::error::ConnectError;
use crate::transport;

/// Shorter than the kit's request timeout, so that an unsent write isn't reported as indeterminate.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The cluster that was selected at startup.
#[derive(Clone)]
pub(crate) struct Cluster {
    config: Config,
    server: Uri,
    path: Option<PathBuf>,
    /// `None` when using the pod's service account.
    context: Option<String>,
}

impl Cluster {
    pub(crate) fn discover(settings: &KubernetesConfig) -> Result<Self, ConnectError> {
        let path = settings.kubeconfig.clone();
        let is_explicit = path.is_some()
            || settings.context.is_some()
            || env::var_os("KUBECONFIG").is_some_and(|list| !list.is_empty());
        let (config, context) = match load(path.as_ref(), settings.context.clone()) {
            Ok(loaded) => loaded,
            Err(error) if is_missing(&error) && !is_explicit => (in_cluster()?, None),
            Err(error) => return Err(bad_kubeconfig(&error)),
        };
        let server = settings.server_uri()?.unwrap_or_else(|| config.cluster_url.clone());
        transport::check_security(&config, &server).map_err(ConnectError::BadKubeconfig)?;
        Ok(Self { config, server, path, context })
    }

    pub(crate) fn address(&self) -> &str {
        let authority = self.server.authority().map_or("", |authority| authority.as_str());
        authority.rsplit('@').next().unwrap_or_default()
    }

    /// Rereads the kubeconfig, unless it is unusable or now points at another cluster.
    pub(crate) fn reload(&mut self) {
        if self.context.is_none() {
            return;
        }
        let Ok((config, _)) = load(self.path.as_ref(), self.context.clone()) else {
            return;
        };
        let is_same_cluster = config.cluster_url == self.config.cluster_url;
        if is_same_cluster && transport::check_security(&config, &self.server).is_ok() {
            self.config = config;
        }
    }

    /// Reads the token file or runs the credential plugin.
    pub(crate) fn credentials(&self) -> Result<Credentials, ConnectError> {
        Credentials::load(&self.config)
    }

    pub(crate) fn client(&self, credentials: Credentials) -> Result<Client, ConnectError> {
        let mut config = self.config.clone();
        config.cluster_url = self.server.clone();
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        transport::client(&config, credentials)
            .map_err(|error| ConnectError::BadKubeconfig(error.to_string()))
    }

    /// Returns a client without any credentials.
    pub(crate) fn anonymous_client(&self) -> Result<Client, ConnectError> {
        let mut cluster = self.clone();
        cluster.config.auth_info = kube::config::AuthInfo::default();
        cluster.client(Credentials::default())
    }
}

/// Returns a kubeconfig's settings and the name of the context that they came from.
fn load(
    path: Option<&PathBuf>,
    context: Option<String>,
) -> Result<(Config, Option<String>), KubeconfigError> {
    let mut file = path.map_or_else(read_default, Kubeconfig::read_from)?;
    let context = context.or(file.current_context.take());
    file.current_context.clone_from(&context);
    let proxy = configured_proxy(&file).and_then(|url| url.parse().ok());
    let mut config = Config::try_from(file)?;
    // Like kubectl, and unlike kube, use the kubeconfig's own proxy whatever `NO_PROXY` says.
    if proxy.is_some() || bypasses_proxy(&config.cluster_url) {
        config.proxy_url = proxy;
    }
    Ok((config, context))
}

/// Reads `KUBECONFIG` or `~/.kube/config`. Like kubectl, and unlike kube, this skips missing files
/// in a list.
fn read_default() -> Result<Kubeconfig, KubeconfigError> {
    let list = env::var_os("KUBECONFIG").unwrap_or_default();
    env::split_paths(&list)
        .filter(|path| !matches!(path.try_exists(), Ok(false)))
        .map(Kubeconfig::read_from)
        .reduce(|merged, next| merged?.merge(next?))
        .unwrap_or_else(Kubeconfig::read)
}

fn configured_proxy(file: &Kubeconfig) -> Option<&String> {
    let current = file.current_context.as_ref()?;
    let context = file.contexts.iter().find(|named| named.name == *current)?.context.as_ref()?;
    let cluster = file.clusters.iter().find(|named| named.name == context.cluster)?;
    cluster.cluster.as_ref()?.proxy_url.as_ref()
}

/// kubectl exempts loopback and `NO_PROXY` from `HTTPS_PROXY`. kube only exempts the latter, and only
/// with a proxy feature.
fn bypasses_proxy(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        || Matcher::from_env().intercept(server).is_none()
}

fn is_missing(error: &KubeconfigError) -> bool {
    match error {
        KubeconfigError::FindPath => true,
        // A container's user often can't enter its home directory.
        KubeconfigError::ReadConfig(cause, _) => matches!(
            cause.kind(),
            io::ErrorKind::NotFound
                | io::ErrorKind::NotADirectory
                | io::ErrorKind::PermissionDenied
        ),
        _ => false,
    }
}

fn in_cluster() -> Result<Config, ConnectError> {
    Config::incluster().map_err(|error| {
        ConnectError::BadKubeconfig(format!(
            "found neither a readable ~/.kube/config nor a pod's service account ({error}); set \
             KUBECONFIG, use `kubernetes:?kubeconfig=PATH`, or enable the pod's \
             `automountServiceAccountToken`"
        ))
    })
}

fn bad_kubeconfig(error: &KubeconfigError) -> ConnectError {
    ConnectError::BadKubeconfig(match error {
        // The parser's message quotes the file, which can contain secrets.
        KubeconfigError::Parse(_) => {
            "the kubeconfig is malformed; check it with `kubectl config view`".to_owned()
        }
        KubeconfigError::ReadConfig(cause, path) => {
            format!("cannot read the kubeconfig `{}`: {cause}", path.display())
        }
        KubeconfigError::CurrentContextNotSet => {
            "the kubeconfig has no current context; select one with `context=NAME`".to_owned()
        }
        KubeconfigError::LoadContext(name) => {
            format!("the kubeconfig has no context `{name}`; see `kubectl config get-contexts`")
        }
        other => other.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use std::process::{self, Command};
    use std::{fs, thread};

    use super::*;

    const KUBECONFIG: &str = "
        current-context: a
        contexts: [{name: a, context: {cluster: a}}]
        clusters: [{name: a, cluster: {server: 'https://127.0.0.1:1', proxy-url: 'http://127.0.0.1:2/'}}]";

    /// Runs itself again to set the variable.
    #[test]
    fn no_proxy_does_not_override_the_kubeconfig() {
        if env::var("NO_PROXY").ok().as_deref() != Some("*") {
            let mut again = Command::new(env::current_exe().unwrap());
            again.args(["--exact", thread::current().name().unwrap()]).env("NO_PROXY", "*");
            let output = again.output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }
        let path = env::temp_dir().join(format!("coordinator-kubeconfig-{}", process::id()));
        fs::write(&path, KUBECONFIG).unwrap();
        let loaded = load(Some(&path), None);
        fs::remove_file(path).unwrap();
        assert_eq!(loaded.unwrap().0.proxy_url.unwrap(), "http://127.0.0.1:2/");
    }
}
