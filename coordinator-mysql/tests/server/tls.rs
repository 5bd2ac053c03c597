//! Encrypted connections.

use coordinator_mysql::{ConnectError, MySqlBackend};
use coordinator_servers::Folder;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::connecting::failure;
use crate::sandbox::{Sandbox, connect, private_server, take};

/// Returns the paths of a new CA, and of a certificate and key that it issued for 127.0.0.1.
fn certificates(folder: &Folder, name: &str) -> [String; 3] {
    let mut authority = CertificateParams::new([]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, name);
    let issuer = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    [
        ("ca", issuer.pem()),
        ("pem", certificate.pem()),
        ("key", key.serialize_pem()),
    ]
    .map(|(kind, text)| {
        folder
            .write(&format!("{name}.{kind}"), &text, None)
            .unwrap()
            .display()
            .to_string()
    })
}

#[tokio::test]
async fn both_sides_verify_certificates() {
    let folder = Folder::new(None).unwrap();
    let ([ca, cert, key], [other, ..]) = (
        certificates(&folder, "ours"),
        certificates(&folder, "other"),
    );
    let Some(server) = private_server(&[
        &format!("--ssl-ca={ca}"),
        &format!("--ssl-cert={cert}"),
        &format!("--ssl-key={key}"),
    ]) else {
        return;
    };
    let sandbox = Sandbox::on(&server);
    sandbox
        .run("CREATE USER $ IDENTIFIED BY 'SECRET' REQUIRE X509; GRANT ALL ON app.* TO $")
        .await;
    let url = server.url_as(&sandbox.prefix, "SECRET");
    let config = |query: &str| sandbox.config_at(&format!("{url}?{query}"));

    let plain = MySqlBackend::connect(config("ssl-mode=disabled"))
        .await
        .unwrap_err();
    // MySQL's `caching_sha2_password` fails before the server can reject the login.
    assert!(
        matches!(plain, ConnectError::LoginRefused { .. }) || plain.to_string().contains("use TLS"),
        "{plain}"
    );
    for (config, text) in [
        (config("enable-cleartext-plugin=true"), "TLS failed"),
        (config(&format!("ssl-ca={ca}")), "Access denied"),
        (config(&format!("ssl-ca={other}")), "check `ssl-ca`"),
        (
            config(&format!("ssl-ca={ca}.missing")),
            "cannot read `ssl-ca`",
        ),
        (
            sandbox.config_at(&format!(
                "{}?ssl-ca={ca}",
                url.replace("127.0.0.1", "localhost")
            )),
            "not valid for name",
        ),
    ] {
        assert!(!failure(config, text).await.is_transient(), "{text}");
    }
    let mutual = config(&format!("ssl-ca={ca}&ssl-cert={cert}&ssl-key={key}"));
    take(&connect(mutual).await.locks.unwrap(), "k").await;
}
