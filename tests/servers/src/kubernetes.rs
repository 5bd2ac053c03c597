//! A private Kubernetes control plane: etcd and `kube-apiserver`, without nodes or controllers.

mod component;
mod programs;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

pub use self::component::KubernetesComponent;
pub use self::programs::KubernetesPrograms;
use crate::error::Error;
use crate::folder::Folder;
use crate::memory_dir::memory_dir;
use crate::port::Port;
use crate::programs::run;
use crate::{random, skip};

const START_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const ROLE: &str = r#"{"metadata": {"name": "leases"}, "rules": [{
    "apiGroups": ["coordination.k8s.io"], "resources": ["leases"],
    "verbs": ["get", "list", "watch", "create", "update", "delete"]}]}"#;

/// A running API server, which is stopped on drop.
#[derive(Debug)]
pub struct Kubernetes {
    programs: KubernetesPrograms,
    flags: Vec<String>,
    /// etcd, followed by the API server unless it has crashed.
    components: Mutex<Vec<KubernetesComponent>>,
    port: Port,
    etcd_port: Port,
    peer_port: Port,
    admin_token: String,
    app_token: String,
    folder: Folder,
}

impl Kubernetes {
    /// Starts a control plane and waits until [`Self::url`] works.
    pub fn start(programs: &KubernetesPrograms) -> Result<Self, Error> {
        Self::start_with(programs, Vec::new())
    }

    /// Like [`Self::start`], with more flags for the API server.
    pub fn start_with(programs: &KubernetesPrograms, flags: Vec<String>) -> Result<Self, Error> {
        let server = Self {
            programs: programs.clone(),
            flags,
            components: Mutex::default(),
            port: Port::free()?,
            etcd_port: Port::free()?,
            peer_port: Port::free()?,
            admin_token: random::password(),
            app_token: random::password(),
            folder: Folder::new_in(&memory_dir(), None)?,
        };
        server.write_credentials()?;
        server.start_etcd()?;
        server.start_again()?;
        server.wait_for(&server.admin_token, "/api/v1/namespaces/default")?;
        server.grant_role("default")?;
        Ok(server)
    }

    /// Starts a control plane, or reports the calling test as skipped and returns `None`.
    ///
    /// # Panics
    /// Panics if the programs are required but missing, or fail to start.
    pub fn start_or_skip() -> Option<Self> {
        skip::found("kubernetes", KubernetesPrograms::find()).map(|it| Self::must_start(&it))
    }

    /// Like [`Self::start_or_skip`], but all callers in this process share one control plane.
    pub fn shared() -> Option<&'static Self> {
        static SHARED: OnceLock<Kubernetes> = OnceLock::new();
        let programs = skip::found("kubernetes", KubernetesPrograms::find())?;
        Some(SHARED.get_or_init(|| Self::must_start(&programs)))
    }

    /// Returns a backend URL for the `default` namespace. Its user may only access Leases.
    pub fn url(&self) -> String {
        self.url_of("default")
    }

    /// Like [`Self::url`], but for another namespace.
    pub fn url_of(&self, namespace: &str) -> String {
        format!("kubernetes:{namespace}?kubeconfig={}", self.kubeconfig().display())
    }

    /// Returns the API server's address.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }

    /// Returns the kubeconfig of the user in [`Self::url`].
    pub fn kubeconfig(&self) -> PathBuf {
        self.file("app")
    }

    /// Returns the administrator's kubeconfig.
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.file("admin")
    }

    /// Writes a kubeconfig. `user` is a YAML mapping entry, such as `token: abc`.
    pub fn write_kubeconfig(
        &self,
        name: &str,
        namespace: &str,
        user: &str,
    ) -> Result<PathBuf, Error> {
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: test\n\
             clusters: [{{name: test, cluster: {{server: 'https://{}', certificate-authority: '{}'}}}}]\n\
             contexts: [{{name: test, context: {{cluster: test, user: test, namespace: {namespace}}}}}]\n\
             users: [{{name: test, user: {{{user}}}}}]\n",
            self.address(),
            self.file("apiserver.crt").display(),
        );
        self.folder.write(name, &text, None)
    }

    /// Creates a namespace and returns its name. The Role `leases` is bound to the user in
    /// [`Self::url`] and to the namespace's service accounts.
    pub fn create_namespace(&self) -> Result<String, Error> {
        let name = format!("test-{:016x}", random::number());
        self.request("POST", "/api/v1/namespaces", &format!("metadata: {{name: {name}}}"))?;
        self.grant_role(&name)?;
        Ok(name)
    }

    /// Sends a request as the administrator, with a YAML, JSON or empty body. Returns the response
    /// body, or an error if the status is 400 or higher.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<String, Error> {
        self.request_as(&self.admin_token, method, path, body)
    }

    /// Like [`Self::request`], but authenticates with `token`.
    pub fn request_as(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<String, Error> {
        // Other users can read a command line, so pass the token in a file.
        let headers = format!("Authorization: Bearer {token}\nContent-Type: application/yaml\n");
        let headers = self.folder.write(&random::password(), &headers, None)?;
        let mut curl = self.curl();
        curl.args(["-w", "\n%{http_code}"]);
        curl.arg("--cacert").arg(self.file("apiserver.crt"));
        curl.args(["-X", method, "-H", &format!("@{}", headers.display())]);
        if !body.is_empty() {
            curl.args(["--data-raw", body]);
        }
        let output = run(curl.arg(format!("https://{}{path}", self.address())));
        drop(fs::remove_file(headers));
        let output = output?;
        match output.rsplit_once('\n') {
            Some((response, status)) if status < "400" => Ok(response.to_owned()),
            Some(_) | None => Err(Error::failed(format!("{method} {path}"), output)),
        }
    }

    /// Returns the number of Lease requests that the API server has completed since it started.
    /// Only counts the series of its metrics that contain `label`, such as `code="409"`.
    pub fn lease_requests(&self, label: &str) -> Result<u64, Error> {
        let metrics = self.request("GET", "/metrics", "")?;
        let series = metrics.lines().filter(|line| {
            line.starts_with("apiserver_request_total{")
                && line.contains(r#"resource="leases""#)
                && line.contains(label)
        });
        let count = |line: &str| {
            let count = line.rsplit(' ').next().and_then(|it| it.parse::<u64>().ok());
            count.ok_or_else(|| Error::failed("parse a metric", line))
        };
        series.map(count).sum()
    }

    /// Kills the API server. etcd keeps running.
    pub fn crash(&self) {
        self.components().truncate(1);
    }

    /// Starts the API server after [`Self::crash`], and waits until it is ready.
    pub fn start_again(&self) -> Result<(), Error> {
        let mut command = Command::new(&self.programs.api_server);
        command.arg("--cert-dir").arg(self.folder.path());
        command.args([
            &format!("--etcd-servers={}", http_url(&self.etcd_port)),
            &format!("--secure-port={}", self.port.number()),
            &format!("--service-account-issuer=https://{}", self.address()),
            "--service-account-key-file=signing.key",
            "--service-account-signing-key-file=signing.key",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--profiling=false",
        ]);
        command.args(&self.flags);
        let api_server = KubernetesComponent::start("kube-apiserver", command, &self.folder)?;
        self.components().push(api_server);
        self.wait_for(&self.admin_token, "/readyz")
    }

    /// Starts a `kube-scheduler`, which is a real client-go elector.
    pub fn start_scheduler(&self, arguments: &[&str]) -> Result<KubernetesComponent, Error> {
        let mut command = Command::new(&self.programs.scheduler);
        command.arg("--kubeconfig").arg(self.admin_kubeconfig());
        command.arg("--secure-port=0").args(arguments);
        let name = format!("kube-scheduler-{:x}", random::number());
        KubernetesComponent::start(&name, command, &self.folder)
    }

    fn must_start(programs: &KubernetesPrograms) -> Self {
        Self::start(programs).unwrap_or_else(|error| panic!("{error}"))
    }

    fn write_credentials(&self) -> Result<(), Error> {
        let (admin, app) = (&self.admin_token, &self.app_token);
        let tokens = format!("{admin},admin,1,system:masters\n{app},app,2\n");
        self.folder.write("tokens.csv", &tokens, None)?;
        self.write_kubeconfig("admin", "default", &format!("token: '{admin}'"))?;
        self.write_kubeconfig("app", "default", &format!("token: '{app}'"))?;
        let mut openssl = Command::new(&self.programs.openssl);
        let key = run(openssl.args(["ecparam", "-name", "prime256v1", "-genkey", "-noout"]))?;
        self.folder.write("signing.key", &key, None).map(drop)
    }

    fn start_etcd(&self) -> Result<(), Error> {
        let (client, peer) = (http_url(&self.etcd_port), http_url(&self.peer_port));
        let mut command = Command::new(&self.programs.etcd);
        command.arg("--data-dir").arg(self.file("etcd"));
        command.args([
            "--name=test",
            &format!("--listen-client-urls={client}"),
            &format!("--advertise-client-urls={client}"),
            &format!("--listen-peer-urls={peer}"),
            &format!("--initial-advertise-peer-urls={peer}"),
            &format!("--initial-cluster=test={peer}"),
        ]);
        let etcd = KubernetesComponent::start("etcd", command, &self.folder)?;
        self.components().push(etcd);
        // Writing a key first also ensures that a watch from `resourceVersion=1` has expired.
        let put = ["--fail", "--data", r#"{"key": "eA=="}"#, &format!("{client}/v3/kv/put")];
        self.retry(|| run(self.curl().args(put)))
    }

    fn grant_role(&self, namespace: &str) -> Result<(), Error> {
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}");
        let binding = format!(
            "metadata: {{name: leases}}\nroleRef: {{kind: Role, name: leases}}\nsubjects:\n\
             - {{kind: User, name: app}}\n\
             - {{kind: Group, name: 'system:serviceaccounts:{namespace}'}}"
        );
        self.request("POST", &format!("{rbac}/roles"), ROLE)?;
        self.request("POST", &format!("{rbac}/rolebindings"), &binding)?;
        let leases = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        self.wait_for(&self.app_token, &leases)
    }

    /// Waits until a GET request succeeds.
    fn wait_for(&self, token: &str, path: &str) -> Result<(), Error> {
        self.retry(|| self.request_as(token, "GET", path, ""))
    }

    fn retry(&self, request: impl Fn() -> Result<String, Error>) -> Result<(), Error> {
        let started_at = Instant::now();
        while let Err(error) = request() {
            for component in &mut *self.components() {
                if component.has_exited() {
                    return Err(Error::failed("start the control plane", component.log()));
                }
            }
            if started_at.elapsed() > START_TIMEOUT {
                return Err(error);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn curl(&self) -> Command {
        let mut curl = Command::new(&self.programs.curl);
        curl.args(["-q", "-sS", "--noproxy", "*", "--max-time", "60"]);
        curl
    }

    fn components(&self) -> MutexGuard<'_, Vec<KubernetesComponent>> {
        self.components.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

fn http_url(port: &Port) -> String {
    format!("http://127.0.0.1:{}", port.number())
}
