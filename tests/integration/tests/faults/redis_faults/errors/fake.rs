//! A fake server that implements just enough of the protocol to test failed connections.

use std::io;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub(super) use crate::redis_faults::kit::Fake;

impl Fake {
    /// Accepts every client and reports the given Redis version.
    pub(super) async fn with_version(version: &'static str) -> io::Result<Self> {
        Self::serve(move |client| async move {
            let mut client = BufReader::new(client);
            loop {
                let words = request(&mut client).await?;
                let reply = reply(&words, version);
                client.get_mut().write_all(reply.as_bytes()).await?;
            }
        })
        .await
    }

    /// Sends the same reply to every request and keeps the connection open.
    pub(super) async fn replying_with(words: &'static str) -> io::Result<Self> {
        Self::serve(move |client| async move {
            let mut client = BufReader::new(client);
            loop {
                request(&mut client).await?;
                client.get_mut().write_all(words.as_bytes()).await?;
            }
        })
        .await
    }

    /// Sends an error to each new client and disconnects, as a full or protected server does.
    pub(super) async fn rejecting_with(words: &'static str) -> io::Result<Self> {
        Self::serve(move |mut client| async move {
            client.write_all(words.as_bytes()).await?;
            client.shutdown().await?;
            // Drain the socket because closing it with unread data would reset the connection and
            // could discard the reply.
            tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop)
        })
        .await
    }

    /// Replies to any input with these bytes, then disconnects.
    pub(crate) async fn that_says(words: Vec<u8>) -> io::Result<Self> {
        Self::serve(move |mut client| {
            let words = words.clone();
            async move {
                client.read_u8().await?;
                client.write_all(&words).await
            }
        })
        .await
    }

    pub(super) fn url(&self) -> String {
        format!("redis://{}", self.address())
    }
}

/// Reads one command, in RESP or inline format.
async fn request(client: &mut BufReader<TcpStream>) -> io::Result<Vec<String>> {
    if client.fill_buf().await?.first() != Some(&b'*') {
        let mut line = String::new();
        client.read_line(&mut line).await?;
        let words = line.split_whitespace().map(str::to_uppercase);
        return Ok(words.collect());
    }
    let count = length(client).await?;
    let mut words = Vec::new();
    for _ in 0..count {
        let length = length(client).await?;
        let mut bytes = vec![0; length + 2];
        client.read_exact(&mut bytes).await?;
        bytes.truncate(length);
        words.push(String::from_utf8_lossy(&bytes).to_uppercase());
    }
    Ok(words)
}

/// Reads a length header such as `*3` or `$3`.
async fn length(client: &mut BufReader<TcpStream>) -> io::Result<usize> {
    let mut line = String::new();
    client.read_line(&mut line).await?;
    let digits = line.trim().trim_start_matches(['*', '$']);
    digits.parse().map_err(|_| io::ErrorKind::UnexpectedEof.into())
}

fn reply(words: &[String], version: &str) -> String {
    let info = format!(
        "# Server\r\nredis_version:{version}\r\nredis_mode:standalone\r\nrun_id:{}\r\n\
         # Replication\r\nrole:master\r\nconnected_slaves:0\r\n",
        "a".repeat(40)
    );
    match words.first().map_or("", String::as_str) {
        "HELLO" => format!(
            "%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n${}\r\n{version}\r\n\
             $5\r\nproto\r\n:3\r\n$2\r\nid\r\n:7\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n\
             $4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n",
            version.len()
        ),
        "INFO" => format!("${}\r\n{info}\r\n", info.len()),
        "ROLE" => "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n".to_owned(),
        "EVALSHA" => "-ERR This Redis command is not allowed from script\r\n".to_owned(),
        "PING" => "+PONG\r\n".to_owned(),
        "CLIENT" | "SELECT" | "AUTH" => "+OK\r\n".to_owned(),
        other => format!("-ERR unknown command '{other}'\r\n"),
    }
}
