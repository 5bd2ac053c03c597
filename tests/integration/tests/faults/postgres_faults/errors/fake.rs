//! A fake server that implements just enough of the protocol to test failed connections.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) use crate::postgres_faults::kit::Fake;

/// The `SSLRequest` code.
const SSL_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();

impl Fake {
    /// Accepts every login, and responds to every statement with a handshake row.
    pub(super) async fn of_version(number: i32, shown: &str) -> io::Result<Self> {
        let row = facts(number, shown);
        Self::serve(move |mut client| {
            let row = row.clone();
            async move {
                read_startup(&mut client).await?;
                client.write_all(&welcome()).await?;
                loop {
                    let mut head = [0; 5];
                    client.read_exact(&mut head).await?;
                    let [tag, length @ ..] = head;
                    let length = u32::from_be_bytes(length).saturating_sub(4);
                    let mut body = vec![0; length as usize];
                    client.read_exact(&mut body).await?;
                    if tag == b'S' {
                        client.write_all(&row).await?;
                    }
                }
            }
        })
        .await
    }

    /// Accepts every login and then hangs, like a pooler that has lost its server.
    pub(super) async fn that_hangs_after_login() -> io::Result<Self> {
        Self::serve(|mut client| async move {
            read_startup(&mut client).await?;
            client.write_all(&welcome()).await?;
            std::future::pending().await
        })
        .await
    }

    /// Responds to any input with these bytes, then closes the connection.
    pub(crate) async fn that_says(words: Vec<u8>) -> io::Result<Self> {
        Self::serve(move |mut client| {
            let words = words.clone();
            async move {
                read_startup(&mut client).await?;
                client.write_all(&words).await
            }
        })
        .await
    }

    /// Proxies a real server, but rejects clients whose startup message contains `unwanted`.
    pub(super) async fn before(
        server: String,
        unwanted: &'static str,
        code: &str,
        words: &str,
    ) -> io::Result<Self> {
        let refusal = refusal(code, words);
        Self::serve(move |mut client| {
            let (server, refusal) = (server.clone(), refusal.clone());
            async move {
                let mut first = read_startup(&mut client).await?;
                if first == SSL_REQUEST {
                    client.write_all(b"N").await?;
                    first = read_startup(&mut client).await?;
                }
                if String::from_utf8_lossy(&first).contains(unwanted) {
                    return client.write_all(&refusal).await;
                }
                let mut server = TcpStream::connect(server).await?;
                let length = u32::try_from(first.len() + 4).map_err(io::Error::other)?;
                server.write_u32(length).await?;
                server.write_all(&first).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await?;
                Ok(())
            }
        })
        .await
    }

    /// Rejects every login with this code and message.
    pub(super) async fn that_refuses(code: &str, words: &str) -> io::Result<Self> {
        Self::that_says(refusal(code, words)).await
    }

    pub(super) fn url(&self) -> String {
        format!("postgres://me@{}/db?sslmode=disable", self.address())
    }
}

/// Reads the startup message and returns its body.
async fn read_startup(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = client.read_u32().await?.saturating_sub(4);
    let mut rest = vec![0; length as usize];
    client.read_exact(&mut rest).await?;
    Ok(rest)
}

fn refusal(code: &str, words: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C{code}\0M{words}\0\0");
    message(b'E', fields.as_bytes())
}

/// Builds a successful login response with PID 7.
fn welcome() -> Vec<u8> {
    let key = [7_u32.to_be_bytes(), 0_u32.to_be_bytes()].concat();
    [
        message(b'R', &0_u32.to_be_bytes()),
        message(b'S', b"client_encoding\0UTF8\0"),
        message(b'K', &key),
        message(b'Z', b"I"),
    ]
    .concat()
}

/// Builds the handshake row for a primary with this version and no addresses.
fn facts(number: i32, shown: &str) -> Vec<u8> {
    const INT4: u32 = 23;
    const TEXT: u32 = 25;
    const BOOL: u32 = 16;
    let number = number.to_be_bytes();
    let columns: [(u32, Option<&[u8]>); 8] = [
        (INT4, Some(&[0, 0, 0, 7])),
        (INT4, Some(&number)),
        (TEXT, Some(shown.as_bytes())),
        (BOOL, Some(&[0])),
        (TEXT, None),
        (INT4, None),
        (TEXT, None),
        (INT4, None),
    ];
    let count = 8_u16.to_be_bytes();
    let (mut names, mut values) = (count.to_vec(), count.to_vec());
    for (kind, value) in columns {
        names.extend(b"c\0\0\0\0\0\0\0");
        names.extend(kind.to_be_bytes());
        names.extend([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 1]);
        let length = value.map_or(-1, |value| i32::try_from(value.len()).unwrap());
        values.extend(length.to_be_bytes());
        values.extend(value.unwrap_or_default());
    }
    [
        message(b'1', b""),
        message(b'2', b""),
        message(b't', &[0, 0]),
        message(b'T', &names),
        message(b'D', &values),
        message(b'C', b"SELECT 1\0"),
        message(b'Z', b"I"),
    ]
    .concat()
}

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap();
    [&[tag], length.to_be_bytes().as_slice(), body].concat()
}
