//! Runs the built-in crypto provider against a server that uses rustls's own.
#![allow(clippy::unwrap_used, reason = "test code")]
#![expect(deprecated, reason = "the built-in provider uses ring, so that is its reference")]

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use coordinator_backend_kit::__private::crypto_provider;
use coordinator_backend_kit::{root_certificates, with_client_certificate};
use coordinator_servers::{Folder, Tool};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::default_provider as reference;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    ClientConfig, ClientConnection, Connection, Error, RootCertStore, ServerConfig,
    ServerConnection, SupportedCipherSuite,
};

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const RSA: &str = "rsa:2048";

/// A self-signed certificate and its key, which both sides of a connection use.
struct Identity {
    files: (PathBuf, PathBuf),
    folder: Folder,
}

impl Identity {
    fn new(key: &str) -> Option<Self> {
        Tool::OpenSsl.or_skip()?;
        let folder = Folder::new(None).unwrap();
        let files = (folder.path().join("crt"), folder.path().join("key"));
        let identity = Self { files, folder };
        identity.openssl(&format!(
            "req -x509 -nodes -subj /CN=db -addext subjectAltName=DNS:db \
             -addext basicConstraints=CA:FALSE -out crt -keyout key -newkey {key}"
        ));
        Some(identity)
    }

    fn openssl(&self, arguments: &str) {
        let mut command = Command::new("openssl");
        command.current_dir(self.folder.path());
        let output = command.args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Completes a handshake in which each side verifies the other's certificate.
    fn connect(&self, server: CryptoProvider) -> (Connection, Connection) {
        let roots = root_certificates(Some(&self.files.0)).unwrap();
        let ours = crypto_provider().unwrap();
        let client = ClientConfig::builder_with_provider(ours)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone());
        let client = with_client_certificate(client, Some(&self.files)).unwrap();

        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), reference().into());
        let versions = [server.cipher_suites[0].version()];
        let server = ServerConfig::builder_with_provider(server.into())
            .with_protocol_versions(&versions)
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_single_cert(
                vec![CertificateDer::from_pem_file(&self.files.0).unwrap()],
                PrivateKeyDer::from_pem_file(&self.files.1).unwrap(),
            );

        let client = ClientConnection::new(Arc::new(client), "db".try_into().unwrap());
        let server = ServerConnection::new(Arc::new(server.unwrap()));
        let (mut client, mut server) = (client.unwrap().into(), server.unwrap().into());
        for _round_trip in 0..3 {
            deliver(&sent(&mut client), &mut server).unwrap();
            deliver(&sent(&mut server), &mut client).unwrap();
        }
        assert!(!client.is_handshaking() && !server.is_handshaking());
        (client, server)
    }
}

fn sent(from: &mut Connection) -> Vec<u8> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    bytes
}

/// Returns the plaintext that the receiver finds in `bytes`.
fn deliver(mut bytes: &[u8], to: &mut Connection) -> Result<Vec<u8>, Error> {
    let mut plaintext = Vec::new();
    while !bytes.is_empty() {
        to.read_tls(&mut bytes).unwrap();
        let mut chunk = vec![0; to.process_new_packets()?.plaintext_bytes_to_read()];
        to.reader().read_exact(&mut chunk).unwrap();
        plaintext.extend(chunk);
    }
    Ok(plaintext)
}

fn encrypt(from: &mut Connection, message: &[u8]) -> Vec<u8> {
    from.writer().write_all(message).unwrap();
    sent(from)
}

fn only(suite: SupportedCipherSuite) -> CryptoProvider {
    CryptoProvider { cipher_suites: vec![suite], ..reference() }
}

fn needs_rsa(suite: SupportedCipherSuite) -> bool {
    format!("{suite:?}").contains("_RSA_")
}

/// Calls `check` with each of the reference's suites, and an identity that supports it.
fn for_each_suite(check: impl Fn(SupportedCipherSuite, &Identity)) {
    let Some((rsa, ecdsa)) = Identity::new(RSA).zip(Identity::new(P256)) else {
        return;
    };
    for suite in reference().cipher_suites {
        check(suite, if needs_rsa(suite) { &rsa } else { &ecdsa });
    }
}

#[test]
fn it_offers_the_same_algorithms_and_limits_as_rustls() {
    let describe = |provider: &CryptoProvider| {
        let suites = provider.cipher_suites.iter().map(|suite| match suite {
            SupportedCipherSuite::Tls12(it) => (it.common.suite, it.common.confidentiality_limit),
            SupportedCipherSuite::Tls13(it) => (it.common.suite, it.common.confidentiality_limit),
        });
        // Ours prefers X25519, which is the cheapest.
        let groups = provider.kx_groups.iter().map(|group| u16::from(group.name()));
        (
            suites.collect::<Vec<_>>(),
            groups.collect::<BTreeSet<_>>(),
            format!("{:?}", provider.signature_verification_algorithms.mapping),
        )
    };
    assert_eq!(describe(&crypto_provider().unwrap()), describe(&reference()));
}

#[test]
fn every_suite_and_group_carries_data_both_ways() {
    let long: Vec<u8> = (0..=250).cycle().take(40_000).collect();
    for_each_suite(|suite, identity| {
        for group in reference().kx_groups {
            let (mut client, mut server) =
                identity.connect(CryptoProvider { kx_groups: vec![group], ..only(suite) });
            for message in [b"\0".as_slice(), &long] {
                let received = deliver(&encrypt(&mut client, message), &mut server);
                assert_eq!(received.unwrap(), message, "{suite:?}");
                let received = deliver(&encrypt(&mut server, message), &mut client);
                assert_eq!(received.unwrap(), message, "{suite:?}");
            }
        }
    });
}

#[test]
fn a_nonce_is_never_reused() {
    for_each_suite(|suite, identity| {
        let (mut client, _) = identity.connect(only(suite));
        let [first, second] = [(); 2].map(|()| encrypt(&mut client, &[0; 64]));
        assert_ne!(first[16..64], second[16..64], "{suite:?}");
    });
}

#[test]
fn a_modified_truncated_or_replayed_record_is_rejected() {
    let changes: [fn(&mut Vec<u8>); 4] = [
        |record| record[5] ^= 1,
        |record| *record.last_mut().unwrap() ^= 1,
        |record| *record = [&record[..4], &[1, 0]].concat(),
        |record| *record = record.repeat(2),
    ];
    for_each_suite(|suite, identity| {
        for change in changes {
            let (mut client, mut server) = identity.connect(only(suite));
            let mut record = encrypt(&mut server, b"granted");
            change(&mut record);
            let received = deliver(&record, &mut client);
            assert_eq!(received, Err(Error::DecryptError), "{suite:?}");
        }
    });
}

#[test]
fn an_invalid_key_share_is_rejected() {
    for group in &crypto_provider().unwrap().kx_groups {
        let exchange = group.start().unwrap();
        let zeros = vec![0; exchange.pub_key().len()];
        assert!(exchange.complete(&zeros).is_err(), "{group:?}");
    }
}

#[test]
fn every_key_type_and_format_signs_in_both_versions() {
    for (key, is_traditional) in [
        (RSA, false),
        (RSA, true),
        (P256, false),
        (P256, true),
        (P384, false),
        (P384, true),
        ("ed25519", false),
    ] {
        let Some(mut identity) = Identity::new(key) else {
            return;
        };
        if is_traditional {
            identity.openssl("pkey -traditional -in key -out traditional");
            identity.files.1.set_file_name("traditional");
        }
        let is_usable =
            |it: &SupportedCipherSuite| it.tls13().is_some() || needs_rsa(*it) == (key == RSA);
        for suite in reference().cipher_suites.into_iter().filter(is_usable) {
            let (_, server) = identity.connect(only(suite));
            assert!(server.peer_certificates().is_some(), "{key}, {suite:?}");
        }
    }
}

#[test]
fn a_key_that_does_not_match_its_certificate_is_rejected() {
    let Some((one, other)) = Identity::new(P256).zip(Identity::new(P256)) else {
        return;
    };
    let builder = ClientConfig::builder_with_provider(crypto_provider().unwrap())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty());
    let files = (one.files.0.clone(), other.files.1.clone());
    let error = with_client_certificate(builder, Some(&files)).unwrap_err();
    assert!(error.reason.contains("does not match"), "{error}");
}
