//! Builds `fred` connection options and converts its connection errors.

use std::net::Ipv6Addr;
use std::time::Duration;

use fred::error::{Error, ErrorKind};
use fred::socket2::TcpKeepalive;
use fred::types::RespVersion;
use fred::types::config::{Config, ConnectionConfig, Server, ServerConfig, TcpConfig};

use super::value::code_of;
use crate::client::library::Limits;
use crate::client::{ServerKind, error_codes};
use crate::endpoint::{Endpoint, Host, Login, PasswordFiles, Topology};
use crate::error::ConnectError;

/// Idle time before TCP keepalive probes start.
const PROBE_AFTER: Duration = Duration::from_secs(5);

const NO_SOCKET: &str = "`client=fred` doesn't support Unix sockets; use `client=redis`";

/// How to connect to one server.
#[derive(Clone)]
pub(super) struct ConnectOptions {
    pub(super) config: Config,
    pub(super) host: Host,
    pub(super) limits: Limits,
}

impl ConnectOptions {
    pub(super) fn connection(&self) -> ConnectionConfig {
        ConnectionConfig {
            // Let our own timeout fire first, since it has a clearer message.
            connection_timeout: self.limits.connect.saturating_mul(2),
            internal_command_timeout: self.limits.connect.saturating_mul(2),
            // Never resend a command, because it may already have run.
            max_command_attempts: 1,
            tcp: TcpConfig {
                nodelay: Some(true),
                keepalive: Some(TcpKeepalive::new().with_time(PROBE_AFTER)),
                ..TcpConfig::default()
            },
            ..ConnectionConfig::default()
        }
    }

    /// Returns the error message for a connect timeout.
    #[cfg_attr(not(feature = "tls"), allow(clippy::unused_self, reason = "no TLS"))]
    pub(super) fn timeout_message(&self) -> &'static str {
        #[cfg(feature = "tls")]
        if self.config.tls.is_some() {
            return crate::client::tls::TIMEOUT_MESSAGE;
        }
        "timed out"
    }
}

/// Builds the configuration for one server from a parsed URL.
pub(super) fn from_endpoint(
    template: &Config,
    endpoint: &Endpoint,
    address: &Host,
    kind: ServerKind,
) -> Result<Config, ConnectError> {
    let (login, database) = kind.login(endpoint);
    let database = u8::try_from(database)
        .map_err(|_| ConnectError::bad_url("`client=fred` only supports databases 0 to 255"))?;
    Ok(Config {
        username: login.user.as_deref().map(quoted),
        password: login.password.as_deref().map(quoted),
        server: server(address)?,
        version: RespVersion::RESP3,
        database: (database > 0).then_some(database),
        ..template.clone()
    })
}

/// Builds the configuration for one server from a user-supplied client's settings.
pub(super) fn from_application(
    user_config: &Config,
    address: &Host,
    kind: ServerKind,
) -> Result<Config, ConnectError> {
    let mut config = Config {
        server: match find_server(&user_config.server, address) {
            Some(server) => ServerConfig::Centralized { server },
            None => server(address)?,
        },
        version: RespVersion::RESP3,
        fail_fast: true,
        ..user_config.clone()
    };
    if kind == ServerKind::Sentinel
        && let ServerConfig::Sentinel { username, password, .. } = &user_config.server
    {
        config.username.clone_from(username);
        config.password.clone_from(password);
        config.database = None;
    }
    Ok(config)
}

/// Finds the user's own entry for a server, which may override the TLS server name.
fn find_server(servers: &ServerConfig, address: &Host) -> Option<Server> {
    servers.hosts().into_iter().find(|server| host(server) == *address)
}

fn host(server: &Server) -> Host {
    let name = server.host.trim_start_matches('[').trim_end_matches(']');
    Host::Tcp(name.to_owned(), server.port)
}

/// Derives the endpoint from a user-supplied client's configuration.
pub(super) fn endpoint(user_config: &Config) -> Result<Endpoint, ConnectError> {
    let topology = match &user_config.server {
        ServerConfig::Centralized { .. } => Topology::Server,
        ServerConfig::Clustered { .. } => Topology::Cluster,
        ServerConfig::Sentinel { service_name, .. } => {
            Topology::Sentinel { name: service_name.clone(), login: Login::default() }
        }
        #[allow(unreachable_patterns, reason = "other `fred` features add variants")]
        _ => return Err(ConnectError::bad_url(NO_SOCKET)),
    };
    Ok(Endpoint {
        topology,
        tls: None,
        hosts: user_config.server.hosts().iter().map(host).collect(),
        login: Login { user: user_config.username.clone(), password: user_config.password.clone() },
        password_files: PasswordFiles::default(),
        database: user_config.database.unwrap_or_default().into(),
    })
}

fn server(address: &Host) -> Result<ServerConfig, ConnectError> {
    let Host::Tcp(name, port) = address else {
        return Err(ConnectError::bad_url(NO_SOCKET));
    };
    let server = Server::new(bracketed(name), *port);
    // Verify the certificate against the hostname without brackets.
    #[cfg(feature = "tls")]
    let server = Server { tls_server_name: Some(name.as_str().into()), ..server };
    Ok(ServerConfig::Centralized { server })
}

/// Quotes a username or password if necessary. `fred` sends `HELLO` as an inline command without
/// escaping its arguments.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |byte: u8| byte > b' ' && !matches!(byte, b'"' | b'\'' | 0x7f);
    if !word.is_empty() && word.bytes().all(is_plain) {
        return word.to_owned();
    }
    let hexadecimal = word.bytes().map(|byte| format!("\\x{byte:02x}"));
    format!("\"{}\"", hexadecimal.collect::<String>())
}

/// Wraps an IPv6 address in brackets, because `fred` appends `:port`.
fn bracketed(name: &str) -> String {
    match name.parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => name.to_owned(),
    }
}

/// I/O error kinds that appear in `fred`'s message when the peer closes the connection.
const CLOSED_BY_PEER: [&str; 3] = ["ConnectionReset", "BrokenPipe", "UnexpectedEof"];

/// Classifies a connection failure.
pub(super) fn connect_error(host: &Host, error: Error) -> ConnectError {
    let host = host.to_string();
    if *error.kind() == ErrorKind::Auth {
        return ConnectError::Refused { host, source: error.into() };
    }
    let is_closed_by_peer = CLOSED_BY_PEER.iter().any(|words| error.details().contains(words));
    if is_closed_by_peer {
        return error_codes::closed_by_peer(host, error.into());
    }
    let code = code_of(error.details()).to_owned();
    let detail = error.details().get(code.len()..).unwrap_or_default().trim_start().to_owned();
    error_codes::connect_error(host, &code, &detail, error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_with_special_characters_are_quoted() {
        assert_eq!(quoted("plain-é\\%"), "plain-é\\%");
        assert_eq!(quoted("a b"), r#""\x61\x20\x62""#);
        assert_eq!(quoted("\""), r#""\x22""#);
        assert_eq!(quoted("\r\n"), r#""\x0d\x0a""#);
        assert_eq!(quoted(""), r#""""#);
    }
}
