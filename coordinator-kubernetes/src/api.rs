//! Sends requests to the API server, and interprets their status codes.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use coordinator_backend_kit::__private::StoreFull;
use coordinator_backend_kit::{LoginRefused, StoreError};
use coordinator_core::__private::excerpt;
use coordinator_core::{BoxError, Bytes};
use http::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::request::Builder;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use kube::core::Status;
use serde::de::DeserializeOwned;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::error::{ConnectError, from_transport, unavailable};
use crate::lane::{Access, Lane, Lanes};

/// How long a request may wait out throttling. The kit cancels it after 5 s.
const THROTTLE_TIMEOUT: Duration = Duration::from_millis(3_500);
/// The longest random delay before repeating a write that lost a race to update a ResourceQuota.
const QUOTA_JITTER_MILLIS: u64 = 200;
const QUOTAS: &str = "resourcequotas";

pub(crate) struct Api {
    pub(crate) connection: Connection,
    pub(crate) namespace: String,
    pub(crate) lanes: Lanes,
}

impl Api {
    pub(crate) fn new(connection: Connection, namespace: String) -> Self {
        Self { connection, namespace, lanes: Lanes::new() }
    }

    /// Returns the path of the namespace's Leases.
    pub(crate) fn leases(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }

    /// Returns the response, or `None` if the Lease doesn't exist or a precondition failed.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        lane: &Lane,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Option<T>, BoxError> {
        let Some((response, _permit)) = self.send(lane, method, path, body).await? else {
            return Ok(None);
        };
        let bytes = self.read(response).await?;
        serde_json::from_slice(&bytes).map(Some).map_err(|error| {
            format!("unexpected response from {}: {error}", self.connection.server).into()
        })
    }

    /// Reads a collection or another resource that always exists.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, BoxError> {
        self.call(&self.lanes.lists, Method::GET, path, Bytes::new())
            .await?
            .ok_or_else(|| self.not_served(path))
    }

    /// Opens a streaming response, which doesn't count as a request in flight.
    pub(crate) async fn stream(&self, path: &str) -> Result<Body, BoxError> {
        self.send(&self.lanes.lists, Method::GET, path, Bytes::new())
            .await?
            .map(|(body, _permit)| body)
            .ok_or_else(|| self.not_served(path))
    }

    /// Sends a request. A write is only repeated after a response that proves it had no effect.
    async fn send<'a>(
        &self,
        lane: &'a Lane,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Option<(Body, SemaphorePermit<'a>)>, BoxError> {
        let deadline = Instant::now() + THROTTLE_TIMEOUT;
        let mut may_reauthenticate = true;
        loop {
            let permit = lane.enter(deadline).await?;
            let copies = Arc::new(AtomicU32::new(0));
            let request = request(&method, path)
                .extension(CopyCounter(copies.clone()))
                .body(body.clone().into())?;
            let Some(response) = self.send_unless_lost(lane, request).await else {
                if method == Method::GET {
                    continue;
                }
                return Err(format!("{} did not respond in time", self.connection.server).into());
            };
            let response = match response {
                Ok(response) if response.status().is_success() => {
                    return Ok(Some((response.into_body(), permit)));
                }
                _ if method != Method::GET && copies.load(Ordering::Relaxed) > 1 => {
                    return Err(
                        "the client retried a write that may already have been applied".into()
                    );
                }
                failed => failed?,
            };

            let code = response.status();
            let pause = retry_after(&response);
            let text = self.read(response.into_body()).await?;
            let status: Status = serde_json::from_slice(&text).unwrap_or_default();
            match code {
                StatusCode::CONFLICT if kind(&status) == QUOTAS && Instant::now() < deadline => {
                    let millis = RandomState::new().hash_one(()) % QUOTA_JITTER_MILLIS;
                    sleep(Duration::from_millis(millis)).await;
                }
                StatusCode::TOO_MANY_REQUESTS => lane.pause(pause.unwrap_or_default()),
                StatusCode::UNAUTHORIZED if may_reauthenticate => may_reauthenticate = false,
                _ if is_missing_or_conflict(&method, code, &status) => return Ok(None),
                _ => return Err(self.error(code, &status)),
            }
        }
    }

    /// Returns `None` if the request went unanswered while a new connection worked (T8).
    async fn send_unless_lost(
        &self,
        lane: &Lane,
        request: Request<Body>,
    ) -> Option<Result<Response<Body>, BoxError>> {
        let access = if request.method() == Method::GET { Access::Read } else { Access::Write };
        let deadlines = lane.deadlines(access);
        let sent_at = Instant::now();
        let response = self.connection.send_unless_lost(request, deadlines, || self.probe()).await;
        // A request that was given up also raises the patience, in case it was only slow.
        lane.record(access, sent_at.elapsed().min(deadlines.fail_after));
        response
    }

    /// Reads a Lease that doesn't exist, which is as slow as any other read.
    async fn probe(&self) -> bool {
        let path = format!("{}/coordinator-connection-check", self.leases());
        let Ok(request) = request(&Method::GET, &path).body(Body::empty()) else {
            return false;
        };
        match self.connection.send(request).await {
            Ok(response) => self.read(response.into_body()).await.is_ok(),
            Err(_) => false,
        }
    }

    async fn read(&self, body: Body) -> Result<Bytes, BoxError> {
        body.collect_bytes().await.map_err(|error| from_transport(&error, &self.connection.server))
    }

    /// Classifies an unsuccessful response.
    fn error(&self, code: StatusCode, status: &Status) -> BoxError {
        let server = &self.connection.server;
        let namespace = self.namespace.clone();
        let message = excerpt(&status.message);
        let summary = format!("{server} returned {code}: {message}");
        let summary = summary.trim_end_matches([':', ' ']);
        match (code.as_u16(), kind(status)) {
            (409, QUOTAS) => unavailable(format!(
                "{summary}; too many objects are being created in namespace `{namespace}` at once, \
                 so if this persists, use a namespace without a quota on Leases"
            )),
            (404, "namespaces") => unavailable(ConnectError::NoNamespace { namespace }),
            (401, _) => unavailable(LoginRefused::new(format!(
                "{server} rejected the credentials; renew the token or client certificate"
            ))),
            // This is retryable, because a restarted API server denies requests until it has loaded
            // its Roles.
            (403, _) if status.message.contains(" cannot ") => {
                unavailable(ConnectError::Forbidden(format!(
                    "{message}; check that namespace `{namespace}` exists, and bind a Role that \
                 allows get, list, watch, create, update and delete on its `leases` (inspection \
                 only needs the first three)"
                )))
            }
            (403, _) if status.message.contains("exceeded quota") => {
                unavailable(StoreFull(format!(
                    "{message}; raise the quota for Leases in namespace `{namespace}`, or use fewer \
                     lock names and checkpoints (unused locks and departed members are cleaned up \
                     after a few minutes, so don't delete their Leases)"
                )))
            }
            (403, _) => unavailable(ConnectError::Forbidden(format!(
                "{summary}; check the status, quotas and admission policies of namespace \
                 `{namespace}`"
            ))),
            (400 | 413 | 422, _) => StoreError::rejected(summary).into(),
            _ => summary.into(),
        }
    }

    fn not_served(&self, path: &str) -> BoxError {
        format!("{} does not serve `{path}`", self.connection.server).into()
    }
}

/// Returns whether a request failed because its Lease doesn't exist or a precondition failed.
///
/// This checks the kind, so that a load balancer's 404 doesn't look like data loss, nor another
/// object's conflict like a lost swap.
fn is_missing_or_conflict(method: &Method, code: StatusCode, status: &Status) -> bool {
    match (code, kind(status)) {
        (StatusCode::NOT_FOUND, "leases") => true,
        // A failed deletion names the kind instead of the resource.
        (StatusCode::CONFLICT, "leases" | "Lease") => method != Method::GET,
        _ => false,
    }
}

/// Returns the kind of object that an error is about.
fn kind(status: &Status) -> &str {
    status.details.as_ref().map_or("", |details| &details.kind)
}

fn request(method: &Method, path: &str) -> Builder {
    Request::builder()
        .method(method)
        .uri(path)
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/json")
        .header(USER_AGENT, concat!("coordinator/", env!("CARGO_PKG_VERSION")))
}

fn retry_after(response: &Response<Body>) -> Option<Duration> {
    let seconds = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    seconds.parse().ok().map(Duration::from_secs)
}

/// Detects retries inside an application's client, whose retry layer copies the request's
/// extensions before each attempt. A retried write can conflict with its own first attempt.
struct CopyCounter(Arc<AtomicU32>);

impl Clone for CopyCounter {
    fn clone(&self) -> Self {
        self.0.fetch_add(1, Ordering::Relaxed);
        Self(self.0.clone())
    }
}
