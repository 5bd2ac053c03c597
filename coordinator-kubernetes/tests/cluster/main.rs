//! Kubernetes-specific behavior, tested on a real API server.
#![cfg(unix)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test code")]

mod heavy {
    mod client_go;
    mod connecting;
    mod credentials;
    mod objects;
    mod quotas;
    mod recovery;
    mod requests;
    mod runtimes;
    mod sandbox;
    mod silence;
    mod watches;
}
