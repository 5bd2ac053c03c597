//! A proxy that records SQL requests, and can delay one to reproduce a race.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_mysql::MySqlConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

use crate::sandbox::Sandbox;

const COM_QUERY: u8 = 0x03;
const COM_STMT_PREPARE: u8 = 0x16;
const COM_STMT_EXECUTE: u8 = 0x17;

pub(crate) struct Interceptor {
    config: MySqlConfig,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    requests: Vec<String>,
    breakpoint: Option<Breakpoint>,
    response_delay: Duration,
    connections: usize,
    is_other_node: bool,
    alternates: bool,
    boot_offset: u32,
    disconnect: Arc<Notify>,
}

struct Breakpoint {
    matches: Box<dyn FnMut(&str) -> bool + Send>,
    reached: oneshot::Sender<()>,
    resumed: oneshot::Receiver<()>,
}

impl Interceptor {
    pub(crate) async fn start(sandbox: &Sandbox<'_>) -> Self {
        // MySQL only accepts a login without TLS once it has cached the password.
        sandbox.run("DO 0").await;
        let server = format!("127.0.0.1:{}", sandbox.pool.connect_options().get_port());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let url = sandbox.server.url().replace(&server, &address);
        let interceptor = Self {
            config: sandbox.config_at(&format!("{url}?ssl-mode=disabled")),
            state: Arc::default(),
        };
        let state = interceptor.state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server.clone(), state.clone()));
            }
        });
        interceptor
    }

    pub(crate) fn config(&self) -> MySqlConfig {
        self.config.clone()
    }

    pub(crate) fn delay_responses(&self, delay: Duration) {
        self.state.lock().response_delay = delay;
    }

    /// Sets whether new connections see a different server with the same data, like another Galera
    /// node.
    pub(crate) fn lead_to_other_node(&self, is_other_node: bool) {
        self.state.lock().is_other_node = is_other_node;
    }

    /// Sends new connections to the two nodes in turn.
    pub(crate) fn alternate(&self, alternates: bool) {
        self.state.lock().alternates = alternates;
    }

    /// Makes new sessions find a start time that is this much later than the real one.
    pub(crate) fn reset_uptime(&self, seconds: u32) {
        self.state.lock().boot_offset = seconds;
    }

    pub(crate) fn disconnect(&self) {
        self.state.lock().disconnect.notify_waiters();
    }

    /// Returns the number of open connections.
    pub(crate) fn connections(&self) -> usize {
        self.state.lock().connections
    }

    /// Returns the SQL of each request since the last call.
    pub(crate) fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().requests)
    }

    /// Runs `work`, and delays its first matching request while `interruption` runs. Returns both
    /// results, or `None` for the second if no request matched.
    pub(crate) async fn interrupt<T, U>(
        &self,
        work: impl Future<Output = T>,
        matches: impl FnMut(&str) -> bool + Send + 'static,
        interruption: impl Future<Output = U>,
    ) -> (T, Option<U>) {
        let ((reached, paused), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
        self.state.lock().breakpoint =
            Some(Breakpoint { matches: Box::new(matches), reached, resumed });
        let mut work = pin!(work);
        tokio::select! {
            output = &mut work => return (output, None),
            _ = paused => {}
        }
        let output = interruption.await;
        drop(resume);
        (work.await, Some(output))
    }
}

pub(crate) fn is_write(sql: &str) -> bool {
    let verb = sql.split(' ').next();
    matches!(verb, Some("INSERT" | "UPDATE" | "DELETE" | "START")) || sql.contains("; UPDATE ")
}

async fn relay(mut client: TcpStream, server: String, state: Arc<Mutex<State>>) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    state.lock().connections += 1;
    let disconnect = state.lock().disconnect.clone();
    let closed = tokio::select! {
        () = disconnect.notified() => Ok(()),
        closed = forward_requests(from_client, to_server, &state) => closed,
        closed = forward_responses(from_server, to_client, &state) => closed,
    };
    state.lock().connections -= 1;
    closed
}

async fn forward_responses(
    mut server: ReadHalf<'_>,
    mut client: WriteHalf<'_>,
    state: &Mutex<State>,
) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = server.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        let delay = state.lock().response_delay;
        if !delay.is_zero() {
            sleep(delay).await;
        }
        client.write_all(&buffer[..length]).await?;
    }
}

async fn forward_requests(
    mut client: ReadHalf<'_>,
    mut server: WriteHalf<'_>,
    state: &Mutex<State>,
) -> io::Result<()> {
    let (mut statements, mut last_prepared) = (BTreeMap::new(), Vec::new());
    let is_other_node = {
        let mut state = state.lock();
        state.is_other_node ^= state.alternates;
        state.is_other_node
    };
    loop {
        // Three bytes of length, then a sequence number that is zero for a command.
        let header = client.read_u32_le().await?;
        let mut packet = header.to_le_bytes().to_vec();
        packet.resize(4 + (header & 0x00ff_ffff) as usize, 0);
        client.read_exact(&mut packet[4..]).await?;
        match &packet[3..] {
            [0, COM_QUERY, sql @ ..] => record(sql, state).await,
            [0, COM_STMT_PREPARE, sql @ ..] => last_prepared = sql.to_vec(),
            // sqlx executes a statement right after preparing it, which reveals its ID.
            [0, COM_STMT_EXECUTE, body @ ..] => {
                let sql = statements.entry(body[..4].to_vec());
                record(sql.or_insert_with(|| last_prepared.clone()), state).await;
            }
            _ => {}
        }
        // The port is part of the server's fingerprint.
        while is_other_node && let Some(at) = packet.windows(6).position(|it| it == b"@@port") {
            packet[at..at + 6].copy_from_slice(b"999999");
        }
        let (offset, body) = (state.lock().boot_offset, String::from_utf8_lossy(&packet[4..]));
        if offset > 0 && body.contains("'Uptime'") {
            let body = body.replace("UNIX_TIMESTAMP()", &format!("UNIX_TIMESTAMP() + {offset}"));
            packet = u32::try_from(body.len()).unwrap().to_le_bytes().to_vec();
            packet.extend(body.bytes());
        }
        server.write_all(&packet).await?;
    }
}

async fn record(sql: &[u8], state: &Mutex<State>) {
    let sql = String::from_utf8_lossy(sql).into_owned();
    let breakpoint = state.lock().breakpoint.take_if(|it| (it.matches)(&sql));
    state.lock().requests.push(sql);
    if let Some(breakpoint) = breakpoint {
        breakpoint.reached.send(()).ok();
        breakpoint.resumed.await.ok();
    }
}
