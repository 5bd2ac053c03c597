use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coordinator_backend_kit::__private::crypto_provider;
use coordinator_servers::Folder;
use http::Request;
use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;

type Certified = CertifiedKey<KeyPair>;

fn certificate() -> Certified {
    generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap()
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

async fn listen() -> (SocketAddr, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (listener.local_addr().unwrap(), listener)
}

/// Starts a server that accepts only `user`'s certificate if given, and returns a matching config.
async fn serve(own: &Certified, user: Option<&Certified>) -> Config {
    let provider = crypto_provider().unwrap();
    let verifier = user.map_or_else(WebPkiClientVerifier::no_client_auth, |user| {
        let mut roots = RootCertStore::empty();
        roots.add(user.cert.der().clone()).unwrap();
        let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        builder.build().unwrap()
    });
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let tls = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(tls.unwrap()));
    let (address, listener) = listen().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                read_head(&mut stream).await;
                let response = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
                stream.write_all(response).await.unwrap();
                stream.shutdown().await.ok();
            }
        }
    });
    let mut config = Config::new(format!("https://{address}").parse().unwrap());
    config.root_cert = Some(vec![own.cert.der().to_vec()]);
    config
}

fn client(config: &Config) -> Result<Client, BoxError> {
    super::client(config, Credentials::load(config)?)
}

async fn responds(client: &Client) -> bool {
    client.send(Request::new(Body::empty())).await.is_ok()
}

async fn works(config: &Config) -> bool {
    responds(&client(config).unwrap()).await
}

fn with_user(config: &Config, user: Value) -> Config {
    let mut config = config.clone();
    config.auth_info = serde_json::from_value(user).unwrap();
    config
}

#[tokio::test]
async fn the_server_is_verified_unless_the_kubeconfig_turns_that_off() {
    let mut config = serve(&certificate(), None).await;
    assert!(works(&config).await);
    config.tls_server_name = Some("other".to_owned());
    assert!(!works(&config).await);
    config.tls_server_name = None;
    for roots in [None, Some(vec![certificate().cert.der().to_vec()])] {
        config.root_cert = roots;
        assert!(!works(&config).await);
    }
    config.accept_invalid_certs = true;
    assert!(works(&config).await);
}

#[tokio::test]
async fn a_rotated_ca_file_is_used_for_the_next_connection() {
    let (own, folder) = (certificate(), Folder::new(None).unwrap());
    let mut config = serve(&own, None).await;
    let write = |text: &str| folder.write("ca.crt", text, None).unwrap();
    config.root_cert_file = Some(write(&certificate().cert.pem()));
    let client = client(&config).unwrap();
    assert!(!responds(&client).await);
    write(&own.cert.pem());
    assert!(responds(&client).await);
    write("");
    assert!(responds(&client).await, "the initial roots are the fallback");
}

#[cfg(unix)]
#[tokio::test]
async fn a_client_certificate_can_be_inline_in_files_or_from_a_plugin() {
    let (user, folder) = (certificate(), Folder::new(None).unwrap());
    let config = serve(&certificate(), Some(&user)).await;
    assert!(!works(&config).await);

    let (chain, key) = (user.cert.pem(), user.signing_key.serialize_pem());
    let inline = json!({
        "client-certificate-data": STANDARD.encode(&chain),
        "client-key-data": STANDARD.encode(&key),
    });
    assert!(works(&with_user(&config, inline)).await);
    let files = json!({
        "client-certificate": folder.write("crt", &chain, None).unwrap(),
        "client-key": folder.write("key", &key, None).unwrap(),
    });
    assert!(works(&with_user(&config, files)).await);

    let expiry = "2100-01-01T00:00:00Z";
    let status = json!({ "clientCertificateData": chain, "clientKeyData": key, "expirationTimestamp": expiry });
    for output in [json!({ "status": status }).to_string(), format!("status: {status}")] {
        let plugin = json!({ "exec": {
            "command": "printenv",
            "args": ["OUTPUT"],
            "env": [{ "name": "OUTPUT", "value": output }],
        }});
        let client = client(&with_user(&config, plugin)).unwrap();
        assert!(responds(&client).await);
        assert_eq!(*client.valid_until(), Some(expiry.parse().unwrap()));
    }
}

/// P22
#[cfg(unix)]
#[tokio::test]
async fn a_plugins_next_certificate_replaces_the_client() {
    let (own, next, folder) = (certificate(), certificate(), Folder::new(None).unwrap());
    let issue = |user: &Certified| {
        let output = json!({ "status": {
            "clientCertificateData": user.cert.pem(),
            "clientKeyData": user.signing_key.serialize_pem(),
            "expirationTimestamp": "2000-01-01T00:00:00Z",
        }});
        folder.write("output", &output.to_string(), None).unwrap()
    };
    let cluster = json!({
        "server": serve(&own, Some(&next)).await.cluster_url.to_string(),
        "certificate-authority-data": STANDARD.encode(own.cert.pem()),
    });
    let plugin = json!({ "command": "cat", "args": [issue(&certificate())] });
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "u" } }],
        "clusters": [{ "name": "c", "cluster": cluster }],
        "users": [{ "name": "u", "user": { "exec": plugin } }],
    });
    let path = folder.write("config", &kubeconfig.to_string(), None);
    let config = crate::KubernetesConfig::new().kubeconfig(path.unwrap());
    let connection = crate::connection::Connection::open(config).await.unwrap();
    let is_accepted = async || connection.send(Request::new(Body::empty())).await.is_ok();
    assert!(!is_accepted().await);
    issue(&next);
    let interval = crate::credentials::RELOAD_INTERVAL;
    let rotated = async {
        while !is_accepted().await {
            tokio::time::sleep(interval / 10).await;
        }
    };
    tokio::time::timeout(interval * 60, rotated).await.unwrap();
}

#[tokio::test]
async fn a_bad_identity_or_proxy_is_explained_without_its_secret() {
    let config = Config::new("https://127.0.0.1:1".parse().unwrap());
    let chain = STANDARD.encode(certificate().cert.pem());
    let with_key = |key: &str| {
        let user = json!({ "client-certificate-data": chain, "client-key-data": key });
        with_user(&config, user)
    };
    let mut proxied = config.clone();
    proxied.proxy_url = Some("ftp://user:hunter2@127.0.0.1:1".parse().unwrap());
    for (config, advice) in [
        (with_key("hunter2!"), "not valid base64"),
        (with_key(&STANDARD.encode("hunter2")), "PEM format"),
        (with_user(&config, json!({ "client-certificate-data": chain })), "set together"),
        (proxied, "unsupported proxy"),
    ] {
        let error = client(&config).err().unwrap().to_string();
        assert!(error.contains(advice) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_proxy_is_asked_for_a_tunnel_with_its_login() {
    let mut config = serve(&certificate(), None).await;
    let server = config.cluster_url.authority().unwrap().to_string();
    let (address, listener) = listen().await;
    config.proxy_url = Some(format!("http://us%65r:p%40ss@{address}").parse().unwrap());
    let proxy = async {
        let (mut client, _) = listener.accept().await.unwrap();
        let head = read_head(&mut client).await;
        assert!(head.starts_with(&format!("CONNECT {server} ")), "{head}");
        assert!(head.contains(&format!("Basic {}", STANDARD.encode("user:p@ss"))));
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut server = TcpStream::connect(&server).await.unwrap();
        copy_bidirectional(&mut client, &mut server).await.ok();
    };
    assert!(tokio::join!(works(&config), proxy).0);
}

#[tokio::test]
async fn a_socks_proxy_gets_the_login_if_it_wants_one() {
    const ANONYMOUS: u8 = 0;
    const PASSWORD: u8 = 2;
    const LOGIN: [u8; 11] = *b"\x01\x04user\x04p@ss";
    for method in [PASSWORD, ANONYMOUS] {
        let mut config = serve(&certificate(), None).await;
        let server = config.cluster_url.authority().unwrap().to_string();
        let (address, listener) = listen().await;
        config.proxy_url = Some(format!("socks5://user:p%40ss@{address}").parse().unwrap());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let (mut offer, mut login, mut request) = ([0; 3], [0; LOGIN.len()], [0; 10]);
                client.read_exact(&mut offer).await.unwrap();
                if offer != [5, 1, method] {
                    client.write_all(&[5, 0xff]).await.unwrap();
                    continue;
                }
                client.write_all(&[5, method]).await.unwrap();
                if method == PASSWORD {
                    client.read_exact(&mut login).await.unwrap();
                    assert_eq!(login, LOGIN);
                    client.write_all(&[1, 0]).await.unwrap();
                }
                client.read_exact(&mut request).await.unwrap();
                client.write_all(b"\x05\0\0\x01\0\0\0\0\0\0").await.unwrap();
                let mut server = TcpStream::connect(&server).await.unwrap();
                copy_bidirectional(&mut client, &mut server).await.ok();
            }
        });
        assert!(works(&config).await, "method {method}");
    }
}
