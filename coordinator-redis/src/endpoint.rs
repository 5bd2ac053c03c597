//! The location of the store, parsed from a URL.
//!
//! | URL | the store |
//! |---|---|
//! | `redis://host:port/database` | a server; of several hosts, separated by commas, the primary |
//! | `redis+unix:///path` | a server, by its socket |
//! | `redis-sentinel://host:port,host:port/name` | the primary that Sentinels know by that name |
//! | `redis-cluster://host:port,host:port` | a cluster, of which some nodes are named |
//!
//! `rediss` instead of `redis` means TLS: `ca` names a file of trusted certificates, which replace
//! those of the system; `cert` and `key` name the files of a client certificate; `tls_verify`
//! relaxes the checks. User and password of the servers come before the hosts, as in
//! `redis://user:password@host`, or the password is in `password_file`.

use std::fmt;
use std::path::PathBuf;

use coordinator_core::{has_stray_question_mark, percent_decoded};

use crate::error::ConnectError;

/// Default ports of servers and Sentinels.
const SERVER_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

/// URL parameters that belong to the endpoint.
pub(crate) const PARAMETERS: [&str; 12] = [
    "sentinel_user",
    "sentinel_password",
    "sentinel_password_file",
    "password_file",
    "tls_verify",
    "user",
    "pass",
    "db",
    "protocol",
    "ca",
    "cert",
    "key",
];

/// Where the store is, and how to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) topology: Topology,
    /// How to encrypt the connections; `None` for plain ones.
    pub(crate) tls: Option<TlsOptions>,
    /// At least one server, Sentinel or cluster node.
    pub(crate) hosts: Vec<Host>,
    /// The login for the servers.
    pub(crate) login: Login,
    pub(crate) password_files: PasswordFiles,
    pub(crate) database: i64,
}

/// Files whose contents replace the passwords in the URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PasswordFiles {
    pub(crate) server: Option<PathBuf>,
    pub(crate) sentinel: Option<PathBuf>,
}

/// How the servers relate to each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Topology {
    /// A single server, or several of which one is the primary.
    Server,
    /// Sentinels know which server is the primary.
    Sentinel {
        /// The Sentinels' name for the primary.
        name: String,
        /// The login for the Sentinels.
        login: Login,
    },
    /// A cluster: each node has a part of the keys.
    Cluster,
}

/// The address of a server, Sentinel or cluster node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(name, port) if name.contains(':') => write!(f, "[{name}]:{port}"),
            Self::Tcp(name, port) => write!(f, "{name}:{port}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The TLS settings of a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "tls"),
    allow(dead_code, reason = "nothing is encrypted")
)]
pub(crate) struct TlsOptions {
    /// The trusted certificate authorities. `None`: those that the system trusts.
    pub(crate) ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub(crate) client_certificate: Option<(PathBuf, PathBuf)>,
    pub(crate) verify: Verify,
}

/// The values of `tls_verify`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Verify {
    #[default]
    Full,
    Ca,
    None,
}

/// A user and its password. `Debug` omits the password.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Endpoint {
    /// Parses a URL. Errors quote nothing that may contain a password.
    pub(crate) fn parse(url: &str) -> Result<Self, ConnectError> {
        let (scheme, rest) = url
            .split_once("://")
            .ok_or_else(|| bad("there is no `://`"))?;
        check_signs(url)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let query = Query::parse(query)?;
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let login = Login::parse(login, &query)?;
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = decoded(path)?;
        // Valkey speaks the same protocol, and has its own URL schemes.
        let like_redis = scheme.replacen("valkey", "redis", 1);
        let is_rediss = like_redis.starts_with("rediss");
        let prefix = if is_rediss { "rediss" } else { "redis" };
        let kind = like_redis.strip_prefix(prefix).unwrap_or(&like_redis);
        let tls = is_rediss || kind == "+tls";
        let mut port = SERVER_PORT;
        let (topology, database) = match kind {
            "" | "+tls" => (Topology::Server, path),
            "unix" | "+unix" if hosts.is_empty() => {
                return Self::socket(&path, login, &query);
            }
            "-sentinel" | "+sentinel" => {
                port = SENTINEL_PORT;
                let (name, database) = path.split_once('/').unwrap_or((&path, ""));
                if name.is_empty() {
                    return Err(bad(
                        "after the Sentinels comes the name that they know the primary by: \
                         `redis-sentinel://host:26379,host:26379/name`",
                    ));
                }
                let login = query.login("sentinel_user", "sentinel_password");
                let name = name.to_owned();
                (Topology::Sentinel { name, login }, database.to_owned())
            }
            "-cluster" | "+cluster" => (Topology::Cluster, path),
            _ => return Err(bad(&format!("nothing is known by `{scheme}://`"))),
        };
        if query
            .get("protocol")
            .is_some_and(|name| !name.ends_with('3'))
        {
            tracing::warn!(
                "`protocol` in the URL has no effect: servers are always spoken to by RESP3"
            );
        }
        let hosts: Result<Vec<Host>, _> = hosts.split(',').map(|text| host(text, port)).collect();
        let database = number(query.get("db").unwrap_or(&database))?;
        if topology == Topology::Cluster && database != 0 {
            return Err(bad(
                "in a cluster only database 0 is used: leave the number out, and tell environments apart by `namespace`",
            ));
        }
        Ok(Self {
            topology,
            tls: query.tls_options(tls)?,
            hosts: hosts?,
            login,
            password_files: query.password_files(),
            database,
        })
    }

    fn socket(path: &str, login: Login, query: &Query<'_>) -> Result<Self, ConnectError> {
        Ok(Self {
            topology: Topology::Server,
            tls: query.tls_options(false)?,
            hosts: vec![Host::Unix(PathBuf::from(format!("/{path}")))],
            login,
            password_files: query.password_files(),
            database: number(query.get("db").unwrap_or_default())?,
        })
    }
}

impl Login {
    /// Parses `user:password`. The parameters `user` and `pass` supply what it leaves out.
    fn parse(text: &str, query: &Query<'_>) -> Result<Self, ConnectError> {
        let parameter = |name| query.get(name).map(str::to_owned);
        let (user, password) = match text.split_once(':') {
            Some((user, password)) => (user, Some(decoded(password)?)),
            None => (text, parameter("pass")),
        };
        let user = Some(decoded(user)?).filter(|user| !user.is_empty());
        Ok(Self::of(user.or_else(|| parameter("user")), password))
    }

    /// A user without a password gets an empty one, so that the client logs in: otherwise the
    /// server would use its default user.
    fn of(user: Option<String>, password: Option<String>) -> Self {
        let none = user.as_ref().map(|_| String::new());
        Self {
            user,
            password: password.or(none),
        }
    }
}

struct Query<'a>(Vec<(&'a str, String)>);

impl<'a> Query<'a> {
    fn parse(text: &'a str) -> Result<Self, ConnectError> {
        let (mut found, mut has_password) = (Vec::new(), false);
        for parameter in text.split('&').filter(|text| !text.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            if !PARAMETERS.contains(&name) {
                return Err(unknown(name, has_password));
            }
            has_password |= name.contains("pass");
            found.push((name, decoded(value)?));
        }
        Ok(Self(found))
    }

    fn get(&self, name: &str) -> Option<&str> {
        let mut pairs = self.0.iter();
        let found = pairs.find(|(known, _)| *known == name);
        found.map(|(_, value)| value.as_str())
    }

    fn login(&self, user: &str, password: &str) -> Login {
        Login::of(
            self.get(user).map(str::to_owned),
            self.get(password).map(str::to_owned),
        )
    }

    fn password_files(&self) -> PasswordFiles {
        PasswordFiles {
            server: self.get("password_file").map(PathBuf::from),
            sentinel: self.get("sentinel_password_file").map(PathBuf::from),
        }
    }

    fn tls_options(&self, tls: bool) -> Result<Option<TlsOptions>, ConnectError> {
        let file = |name| self.get(name).map(PathBuf::from);
        let client_certificate = match (file("cert"), file("key")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(bad("`cert` and `key` come together")),
        };
        let ca = file("ca");
        let verify = match self.get("tls_verify") {
            None | Some("full") => Verify::Full,
            Some("ca") => Verify::Ca,
            Some("none") => Verify::None,
            Some(other) => {
                return Err(ConnectError::bad_setting(
                    "tls_verify",
                    other,
                    "`full`, `ca` or `none`",
                ));
            }
        };
        // Anyone can get a certificate for some name from a public CA.
        if tls && verify == Verify::Ca && ca.is_none() {
            return Err(bad(
                "`tls_verify=ca` needs `ca=`, the file with your CA's certificate",
            ));
        }
        let options = TlsOptions {
            ca,
            client_certificate,
            verify,
        };
        match tls {
            true => Ok(Some(options)),
            false if options == TlsOptions::default() => Ok(None),
            false => Err(bad(
                "`ca`, `cert`, `key` and `tls_verify` need TLS: write `rediss` for `redis`, or leave them out",
            )),
        }
    }
}

fn bad(reason: &str) -> ConnectError {
    ConnectError::bad_url(reason)
}

/// The error for an unknown parameter.
pub(crate) fn unknown(name: &str, follows_password: bool) -> ConnectError {
    if follows_password {
        // The unknown name may be the rest of the password, so do not quote it.
        return bad(
            "after a password comes a parameter that is none: write a `&` in a password as `%26`",
        );
    }
    let instead = match name {
        "username" => ": write `user`",
        "password" => ": write `pass`",
        "insecure" | "skip_verify" | "ssl_cert_reqs" => ": write `tls_verify=none`",
        _ => "",
    };
    bad(&format!("there is no parameter `{name}`{instead}"))
}

/// Rejects a URL in which a part of the password would be taken for a host or a parameter: errors
/// would show it, and the resolver would be asked for it.
pub(crate) fn check_signs(url: &str) -> Result<(), ConnectError> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (place, _) = rest.split_once('?').unwrap_or((rest, ""));
    let is_connection_string = has_password_option(place);
    if has_stray_question_mark(url) && !is_connection_string {
        return Err(bad("a `?` in a password is written `%3F`, a `%` `%25`"));
    }
    let (_, hosts) = place.rsplit_once('@').unwrap_or(("", place));
    let (hosts, _) = hosts.split_once('/').unwrap_or((hosts, ""));
    // Text that cannot be decoded is rejected later.
    let hosts = percent_decoded(hosts).unwrap_or_default();
    if is_connection_string || !hosts.chars().all(is_allowed_in_hosts) {
        return Err(bad(
            "there are signs in it that no host name has; for `HOST:6380,password=PASSWORD,ssl=True`, as Azure shows it, \
             write `rediss://:PASSWORD@HOST:6380`",
        ));
    }
    Ok(())
}

/// Whether the text has the form `host:port,password=…`. It is recognized by that option, because an
/// `@` in the password makes the rest look like a login and a host.
fn has_password_option(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace(' ', "");
    text.contains(",password=") || text.contains(";password=")
}

/// Whether host names, addresses, ports and the commas between them may have this letter.
fn is_allowed_in_hosts(letter: char) -> bool {
    !letter.is_ascii() || letter.is_ascii_alphanumeric() || "-._:,[]%".contains(letter)
}

fn number(text: &str) -> Result<i64, ConnectError> {
    if text.is_empty() {
        return Ok(0);
    }
    let number = text.parse::<u32>();
    number.map(i64::from).map_err(|_| {
        bad("after the host comes the number of a database, or nothing: `redis://host:6379/0`")
    })
}

/// Parses `host`, `host:port`, `[v6]` or `[v6]:port`.
fn host(text: &str, port: u16) -> Result<Host, ConnectError> {
    let (name, given) = match text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        Some((name, "")) => (name, None),
        Some((name, rest)) => (name, rest.strip_prefix(':').or(Some(""))),
        None => match text.split_once(':') {
            Some((name, port)) => (name, Some(port)),
            None => (text, None),
        },
    };
    let port = match given {
        None => port,
        Some(given) => given
            .parse()
            .map_err(|_| bad("after a host and a colon comes the number of a port"))?,
    };
    if name.is_empty() {
        return Err(bad("a host is missing"));
    }
    Ok(Host::Tcp(decoded(name)?, port))
}

fn decoded(text: &str) -> Result<String, ConnectError> {
    let wrong = || bad("a `%` is not followed by two hexadecimal digits of UTF-8 text");
    percent_decoded(text).ok_or_else(wrong)
}

#[cfg(test)]
mod tests;
