//! Opens connections through the proxy that a kubeconfig or the environment names.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coordinator_backend_kit::__private::leniently_decoded;
use coordinator_core::BoxError;
use futures_util::TryFutureExt as _;
use http::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt as _, service_fn};

use super::tls::Tls;

/// Opens a byte stream to the API server, either directly or through a proxy.
type Dialer = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

pub(super) fn dialer(proxy: Option<&Uri>, tls: &Tls) -> Result<Dialer, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    let direct = tcp.clone().map_response(MaybeHttpsStream::Http);
    let direct = Dialer::new(direct.map_err(BoxError::from));
    let Some(proxy) = proxy else {
        return Ok(direct);
    };
    match proxy.scheme_str() {
        Some("http" | "https") => {
            let mut tunnel = Tunnel::new(proxy.clone(), tls.over(tcp));
            if let Some(Login { user, password }) = login(proxy) {
                let encoded = STANDARD.encode(format!("{user}:{password}"));
                tunnel = tunnel.with_auth(format!("Basic {encoded}").try_into()?);
            }
            Ok(Dialer::new(tunnel.map_err(BoxError::from)))
        }
        Some("socks5") => {
            let socks = SocksV5::new(proxy.clone(), direct);
            let anonymous = Dialer::new(socks.clone().map_err(BoxError::from));
            let Some(Login { user, password }) = login(proxy) else {
                return Ok(anonymous);
            };
            // hyper only offers one method at a time, and the proxy may not want a login.
            let socks = socks.with_auth(user, password);
            Ok(Dialer::new(service_fn(move |server: Uri| {
                let without_login = anonymous.clone().oneshot(server.clone());
                let with_login = socks.clone().oneshot(server);
                with_login.or_else(|error| without_login.map_err(|_| BoxError::from(error)))
            })))
        }
        // The URL can contain a password, so don't quote it.
        _ => Err("unsupported proxy; use an HTTP, HTTPS or SOCKS5 proxy".into()),
    }
}

struct Login {
    user: String,
    password: String,
}

fn login(proxy: &Uri) -> Option<Login> {
    let (login, _) = proxy.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    Some(Login { user: leniently_decoded(user), password: leniently_decoded(password) })
}
