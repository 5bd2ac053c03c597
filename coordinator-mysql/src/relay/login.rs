//! Relays MySQL's connection phase, and upgrades the server's side to TLS along the way.

use std::io;

use coordinator_backend_kit::__private::{TlsMode, record_protection, warn_that_sqlx_lacks_tls};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::settings::Settings;
use super::{Stream, Transport};

/// The `CLIENT_SSL` flag, in the second byte of the capabilities.
const SSL: u8 = 0x08;
/// The fixed-size start of a handshake response. On its own, it is a request for TLS.
const FIXED_BYTES: usize = 32;
const OK: u8 = 0x00;
const ERROR: u8 = 0xff;
const MORE_DATA: u8 = 0x01;
const SWITCH_PLUGIN: u8 = 0xfe;
/// `caching_sha2_password` sends this if it hasn't cached the password.
const SEND_PASSWORD: u8 = 0x04;
const SHA256_PLUGIN: &[u8] = b"sha256_password\0";
const CLEARTEXT_PLUGIN: &[u8] = b"mysql_clear_password\0";

/// Returns the connection to the server once the remaining bytes can be copied unchanged.
pub(super) async fn relay(
    client: &mut TcpStream,
    mut server: Stream,
    settings: &Settings<'_>,
    secret: &str,
) -> sqlx::Result<Stream> {
    let mut greeting = Packet::read(&mut server).await?;
    if greeting.payload.first() == Some(&ERROR) {
        greeting.write(client).await?;
        return Ok(server);
    }
    let uses_tls = offers_tls(&greeting.payload);
    if !uses_tls && settings.tls.mode != TlsMode::Prefer {
        return Err(sqlx::Error::Tls("server does not support TLS".into()));
    }

    let before_plugin = match greeting.payload.strip_suffix(SHA256_PLUGIN) {
        None if uses_tls => greeting.payload.strip_suffix(CLEARTEXT_PLUGIN),
        start => start,
    };
    if let Some(start) = before_plugin {
        // sqlx can't respond to these without TLS. The server switches back if needed.
        greeting.payload = [start, b"mysql_native_password\0"].concat();
    }

    greeting.write(client).await?;
    let mut response = Packet::read(client).await?;
    response.payload = with_user(&response.payload, secret, settings.options.get_username())?;
    if !uses_tls {
        record_protection(TlsMode::Disable, "");
        response.write(&mut server).await?;
        return Ok(server);
    }

    response.payload[1] |= SSL;
    let request = greeting.reply(response.payload[..FIXED_BYTES].to_vec());
    let (config, name) = settings.tls().await?;
    request.write(&mut server).await?;
    let mut server: Stream = Box::new(TlsConnector::from(config).connect(name, server).await?);
    if !sqlx_core::net::tls::available() {
        warn_that_sqlx_lacks_tls();
    }
    request.reply(response.payload).write(&mut server).await?;
    authenticate(client, &mut server, settings).await?;
    Ok(server)
}

fn offers_tls(greeting: &[u8]) -> bool {
    // The version string is followed by a NUL, the connection ID, 8 bytes of nonce and a filler.
    greeting
        .iter()
        .position(|byte| *byte == 0)
        .and_then(|end| greeting.get(end + 1 + 4 + 8 + 1 + 1))
        .is_some_and(|flags| flags & SSL != 0)
}

/// Replaces the secret in a handshake response with the real user name.
fn with_user(response: &[u8], secret: &str, user: &str) -> io::Result<Vec<u8>> {
    response
        .split_at_checked(FIXED_BYTES)
        .and_then(|(fixed, rest)| {
            Some([fixed, user.as_bytes(), rest.strip_prefix(secret.as_bytes())?].concat())
        })
        .ok_or_else(|| io::Error::other("another process connected to the TLS relay"))
}

/// Relays the exchange until the server accepts or rejects the login.
///
/// The SHA-2 and cleartext plugins expect the password itself over TLS. sqlx doesn't know that the connection is
/// encrypted, so the relay responds in its place.
async fn authenticate(
    client: &mut impl Transport,
    server: &mut Stream,
    settings: &Settings<'_>,
) -> io::Result<()> {
    let password = settings.password.as_deref().unwrap_or_default();
    let password = [password.as_bytes(), &[0]].concat();
    loop {
        let packet = Packet::read(server).await?;
        match packet.payload.as_slice() {
            [OK | ERROR, ..] => return packet.write(client).await,
            [MORE_DATA, SEND_PASSWORD] => packet.reply(password.clone()).write(server).await?,
            [SWITCH_PLUGIN, plugin @ ..]
                if plugin.starts_with(SHA256_PLUGIN)
                    || (settings.allows_cleartext && plugin.starts_with(CLEARTEXT_PLUGIN)) =>
            {
                packet.reply(password.clone()).write(server).await?;
            }
            [SWITCH_PLUGIN, ..] => {
                packet.write(client).await?;
                Packet::read(client).await?.write(server).await?;
            }
            _ => packet.write(client).await?,
        }
    }
}

struct Packet {
    /// sqlx continues from the last number it received, so it tolerates the packets we insert.
    sequence: u8,
    payload: Vec<u8>,
}

impl Packet {
    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut header = [0; 4];
        stream.read_exact(&mut header).await?;
        let [low, middle, high, sequence] = header;
        if high != 0 {
            return Err(io::Error::other("the port doesn't speak the MySQL protocol"));
        }
        let mut payload = vec![0; u16::from_le_bytes([low, middle]).into()];
        stream.read_exact(&mut payload).await?;
        Ok(Self { sequence, payload })
    }

    fn reply(&self, payload: Vec<u8>) -> Self {
        Self { sequence: self.sequence.wrapping_add(1), payload }
    }

    async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let length = u16::try_from(self.payload.len())
            .map_err(|_| io::Error::other("the credentials are too long"))?;
        let bytes = [&length.to_le_bytes(), &[0, self.sequence], &*self.payload].concat();
        stream.write_all(&bytes).await?;
        stream.flush().await
    }
}

#[cfg(test)]
mod tests {
    use sqlx::mysql::MySqlConnectOptions;
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn a_cleartext_password_is_only_sent_if_that_is_allowed() {
        for is_allowed in [true, false] {
            let options = MySqlConnectOptions::new().password("token");
            let options = options.enable_cleartext_plugin(is_allowed);
            let ((mut client, sqlx), (near, mut server)) = (duplex(64), duplex(64));
            let (sequence, payload) = (3, [&[SWITCH_PLUGIN], CLEARTEXT_PLUGIN].concat());
            let switch = Packet { sequence, payload };
            switch.write(&mut server).await.unwrap();
            let ok = switch.reply(vec![OK]);
            ok.write(&mut server).await.unwrap();
            // sqlx hangs up if it is asked for a password that it may not send.
            let _sqlx = is_allowed.then_some(sqlx);

            let mut near: Stream = Box::new(near);
            let tls = crate::tls::settings(&options);
            let outcome = authenticate(&mut client, &mut near, &Settings::of(&options, &tls)).await;
            assert_eq!(outcome.is_ok(), is_allowed);
            drop(near);
            let sent = Packet::read(&mut server).await.ok().map(|it| it.payload);
            assert_eq!(sent, is_allowed.then(|| b"token\0".to_vec()));
        }
    }

    #[test]
    fn only_a_client_that_knows_the_secret_is_relayed() {
        let response = |user: &[u8]| [&[7; FIXED_BYTES], user, b"\0rest"].concat();
        let relayed = with_user(&response(b"secret"), "secret", "app");
        assert_eq!(relayed.unwrap(), response(b"app"));
        assert!(with_user(&response(b"app"), "secret", "app").is_err());
        assert!(with_user(b"short", "secret", "app").is_err());
    }
}
