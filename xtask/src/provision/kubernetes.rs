//! Finds or installs a Kubernetes API server and etcd.
//!
//! Debian doesn't package the API server, so micromamba installs conda-forge's build in the target
//! directory.

use coordinator_servers::{KUBERNETES_BIN, Kubernetes, KubernetesPrograms, find_program};

use super::install::{Package, find_or_install, install, manual_command};
use super::{conda, in_ci};
use crate::error::Error;

/// The packages whose tests start a server.
pub(super) const NEEDED_BY: &[&str] = &[
    "coordinator-cli",
    "coordinator-controller-example",
    "coordinator-integration",
    "coordinator-kubernetes",
];

/// Pinned because new releases remove flags and drop support for older versions of etcd.
const CONDA_PACKAGE: &str = "kubernetes-server=1.34";
const CONDA_ENVIRONMENT: &str = "kubernetes";

/// Starts a temporary server, if one can be [provided](provide).
pub(crate) fn start() -> Result<Option<Kubernetes>, Error> {
    Ok(provide()?.as_ref().map(Kubernetes::start).transpose()?)
}

/// Returns the programs. If one is missing, returns `None`, or fails in CI.
pub(crate) fn provide() -> Result<Option<KubernetesPrograms>, Error> {
    let advice = format!(
        "to run the Kubernetes tests, install etcd ({}), and either install micromamba or set \
         {KUBERNETES_BIN} to a directory that contains kube-apiserver and kube-scheduler",
        manual_command(&[Package::Etcd])
    );
    find_or_install(in_ci(), find, install_missing, &advice)
}

fn find() -> Result<KubernetesPrograms, coordinator_servers::Error> {
    KubernetesPrograms::find()
        .or_else(|_| KubernetesPrograms::in_directory(&conda::programs(CONDA_ENVIRONMENT)))
}

fn install_missing() -> Result<(), Error> {
    for (program, package) in
        [("etcd", Package::Etcd), ("curl", Package::Curl), ("openssl", Package::OpenSsl)]
    {
        if find_program(program, &[]).is_none() && !install(package)? {
            return Ok(());
        }
    }
    if find().is_ok() {
        return Ok(());
    }
    conda::install(CONDA_ENVIRONMENT, CONDA_PACKAGE)
}
