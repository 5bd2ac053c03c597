//! Lets a program under `--shards` or `--items` load and save checkpoints.
//!
//! `coordinator checkpoint load` and `save` send one line of JSON to the supervisor over a Unix
//! socket. The supervisor calls the library with the work's guard, so fencing, ordering and the
//! stored format are the library's. Each start of the program gets a new socket, which fences off
//! any process left over from an earlier one.
//!
//! After an upgrade, a new client can reach an old supervisor, so keep the messages compatible.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use coordinator_core::MAX_POSITION_BYTES;
use coordinator_node::{LostCause, OwnedItem, OwnedShard, SaveError};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::exec::work::Work;
use crate::failure::Failure;

/// The environment variable that holds the socket's path.
pub(super) const VARIABLE: &str = "COORDINATOR_SOCKET";
/// JSON can expand each byte of a position to six.
const MAX_MESSAGE_BYTES: u64 = 8 * MAX_POSITION_BYTES as u64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
struct Request {
    #[serde(rename = "shard")]
    work: Work,
    /// The position to save, or `None` to load.
    save: Option<String>,
}

#[derive(Serialize, Deserialize)]
enum Response {
    Done(Option<String>),
    NotOwned,
    Failed(String),
}

/// Saves a position through the supervisor, or loads the stored one if `save` is `None`.
pub(crate) async fn request_checkpoint(
    work: Work,
    save: Option<String>,
) -> anyhow::Result<Option<String>> {
    let socket = std::env::var_os(VARIABLE).context(
        "this command only works in a program started by `coordinator exec --shards` or \
         `--items`; elsewhere, use `checkpoint show` or `checkpoint reset`",
    )?;
    let size = save.as_ref().map_or(0, String::len);
    ensure!(
        size <= MAX_POSITION_BYTES,
        "the position is {size} bytes; the limit is {MAX_POSITION_BYTES}"
    );

    let request = Request { work, save };
    let exchange = async {
        let mut stream = connect(socket.as_ref())?;
        send(&mut stream, &request).await?;
        receive(&mut stream).await
    };
    let response = match exchange.await {
        Err(error) if is_closed(&error) => Response::NotOwned,
        response => response.context("cannot reach `coordinator exec`")?,
    };
    match response {
        Response::Done(position) => Ok(position),
        Response::Failed(message) => Err(anyhow!(message)),
        Response::NotOwned => {
            let reason = anyhow!("this program does not own {}; stop working on it", request.work);
            Err(reason.context(Failure::Lost))
        }
    }
}

/// Connects in blocking mode, which waits instead of failing if the backlog is full.
fn connect(socket: &Path) -> io::Result<UnixStream> {
    let stream = std::os::unix::net::UnixStream::connect(socket)?;
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    [BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof]
        .contains(&error.kind())
}

/// A guard that has a checkpoint.
pub(super) trait Checkpointed: Send + Sync {
    /// Saves a position, or loads the stored one if `save` is `None`. Saves are ordered by this
    /// call, not by when their futures are polled.
    fn access(self: Arc<Self>, save: Option<String>) -> Access;
}

type Access = BoxFuture<'static, Result<Option<String>, SaveError>>;

macro_rules! impl_checkpointed {
    ($guard:ty) => {
        impl Checkpointed for $guard {
            fn access(self: Arc<Self>, save: Option<String>) -> Access {
                let saving = save.map(|position| self.save(position));
                async move {
                    match saving {
                        Some(saving) => saving.await.map(|()| None),
                        None => self.load().await,
                    }
                }
                .boxed()
            }
        }
    };
}
impl_checkpointed!(OwnedShard);
impl_checkpointed!(OwnedItem);

/// Looks up a program's guards, without keeping them from being released.
#[derive(Clone, Default)]
pub(super) struct Guards {
    by_work: Arc<Mutex<BTreeMap<Work, Weak<dyn Checkpointed>>>>,
    was_fenced: Arc<AtomicBool>,
}

impl Guards {
    /// Returns whether a request was refused because of a reset or a new owner since the last call.
    pub(super) fn take_fenced(&self) -> bool {
        self.was_fenced.swap(false, Ordering::SeqCst)
    }

    pub(super) fn insert(&self, work: Work, guard: &Arc<impl Checkpointed + 'static>) {
        let mut guards = self.by_work.lock().unwrap_or_else(PoisonError::into_inner);
        let guard = Arc::downgrade(guard);
        guards.insert(work, guard);
    }

    fn get(&self, work: &Work) -> Option<Arc<dyn Checkpointed>> {
        let guards = self.by_work.lock().unwrap_or_else(PoisonError::into_inner);
        // A program under `--shards` can inherit `COORDINATOR_ITEM` from an outer `exec`.
        let as_shard = || match work {
            Work::Item(name) => guards.get(&Work::Shard(name.parse().ok()?)),
            Work::Shard(_) => None,
        };
        guards.get(work).or_else(as_shard)?.upgrade()
    }
}

/// Serves requests until it is dropped.
pub(super) struct Server {
    task: JoinHandle<()>,
    guards: Guards,
}

impl Server {
    pub(super) fn start(socket: &Path, guards: &Guards) -> io::Result<Self> {
        let listener = UnixListener::bind(socket)?;
        fs::set_permissions(socket, Permissions::from_mode(0o600))?;
        Ok(Self { task: tokio::spawn(serve(listener, guards.clone())), guards: guards.clone() })
    }

    pub(super) fn guards(&self) -> &Guards {
        &self.guards
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: UnixListener, guards: Guards) {
    let mut in_flight = JoinSet::new();
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        // Read requests in order. A client that was killed while waiting for its response must not
        // overwrite the position that the next one saves.
        if let Ok(Ok(request)) = timeout(REQUEST_TIMEOUT, receive(&mut stream)).await {
            let response = respond(&guards, request);
            in_flight.spawn(async move { send(&mut stream, &response.await).await });
        }
        while in_flight.try_join_next().is_some() {}
    }
}

fn respond(guards: &Guards, request: Request) -> impl Future<Output = Response> + use<> {
    let access = guards.get(&request.work).map(|guard| guard.access(request.save));
    let was_fenced = guards.was_fenced.clone();
    async move {
        let Some(access) = access else {
            return Response::NotOwned;
        };
        match access.await {
            Ok(position) => Response::Done(position),
            Err(SaveError::Lost(lost)) if lost.cause == LostCause::Superseded => {
                was_fenced.store(true, Ordering::SeqCst);
                Response::NotOwned
            }
            // The library retries during an outage until the lease expires.
            Err(SaveError::Lost(_) | SaveError::Unavailable { .. }) => Response::NotOwned,
            Err(error) => Response::Failed(error.to_string()),
        }
    }
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    stream.write_all(line.as_bytes()).await
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(MAX_MESSAGE_BYTES)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}
