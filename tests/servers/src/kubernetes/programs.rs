//! Locates the programs that a private control plane needs.

use std::env;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::programs;

/// Directories to search in addition to `PATH`.
const LOCATIONS: &[&str] = &["/usr/local/bin", "/usr/local/kubebuilder/bin", "/opt/homebrew/bin"];

/// The paths of `kube-apiserver`, `kube-scheduler`, `etcd`, `curl` and `openssl`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubernetesPrograms {
    pub(super) api_server: PathBuf,
    pub(super) scheduler: PathBuf,
    pub(super) etcd: PathBuf,
    pub(super) curl: PathBuf,
    pub(super) openssl: PathBuf,
}

impl KubernetesPrograms {
    /// Looks for each program in [`KUBERNETES_BIN`](crate::KUBERNETES_BIN), then on `PATH` and in
    /// the usual install locations.
    pub fn find() -> Result<Self, Error> {
        Self::search(env::var_os(crate::KUBERNETES_BIN).as_deref().map(Path::new))
    }

    /// Like [`Self::find`], but looks in `directory` first.
    pub fn in_directory(directory: &Path) -> Result<Self, Error> {
        Self::search(Some(directory))
    }

    /// Returns the directory that contains `kube-apiserver`.
    pub fn directory(&self) -> &Path {
        self.api_server.parent().unwrap_or(Path::new("/"))
    }

    fn search(directory: Option<&Path>) -> Result<Self, Error> {
        if !cfg!(unix) {
            return Err(Error::Missing("private servers are only supported on Unix".to_owned()));
        }
        let find = |name: &str| {
            let preferred = directory.map(|it| it.join(name)).filter(|it| it.is_file());
            preferred.or_else(|| programs::find(name, LOCATIONS)).ok_or_else(|| {
                Error::Missing(format!(
                    "cannot find `{name}` on PATH or in {}",
                    crate::KUBERNETES_BIN
                ))
            })
        };
        Ok(Self {
            api_server: find("kube-apiserver")?,
            scheduler: find("kube-scheduler")?,
            etcd: find("etcd")?,
            curl: find("curl")?,
            openssl: find("openssl")?,
        })
    }
}
