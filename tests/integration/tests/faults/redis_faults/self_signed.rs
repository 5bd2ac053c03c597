//! Self-signed server certificates, and `tls_verify`.

use std::path::PathBuf;

use coordinator_redis::{ConnectError, RedisBackend, RedisConfig};
use coordinator_servers::Folder;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, PublicKeyData as _,
    SigningKey as _, date_time_ymd,
};
use tokio::time::timeout;

use crate::redis_faults::errors::refusal;
use crate::redis_faults::kit::{Authority, LONG, Sandbox, Tested, wanted_client};
use crate::redis_faults::tls::Server;

/// Mimics `openssl req -x509`, which issues a CA certificate with no subject alternative names by
/// default.
fn self_signed(files: &Folder, names: &[&str], last_year: i32) -> Tested<(PathBuf, PathBuf)> {
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    let (mut wanted, key) = (CertificateParams::new(names)?, KeyPair::generate()?);
    wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    wanted.distinguished_name.push(DnType::CommonName, "127.0.0.1");
    wanted.not_after = date_time_ymd(last_year, 1, 1);
    let certificate = files.write("own.pem", &wanted.self_signed(&key)?.pem(), None)?;
    Ok((certificate, files.write("own.key", &key.serialize_pem(), None)?))
}

/// Connects to 127.0.0.1. Expects success, or a TLS error that contains `advice`.
async fn check(server: &Server, parameters: &str, advice: Option<&str>) -> Tested {
    let address = server.url("rediss", "127.0.0.1", &format!("?{parameters}"));
    let config = RedisConfig::from_url(&Sandbox::on(wanted_client(), &server.redis).at(&address))?;
    let Some(advice) = advice else {
        timeout(LONG, RedisBackend::connect(config)).await??;
        return Ok(());
    };
    let (error, text) = refusal(config).await;
    assert!(
        matches!(error, ConnectError::Tls { .. }) && text.contains(advice),
        "{parameters}: {text}"
    );
    Ok(())
}

#[tokio::test]
async fn a_self_signed_certificate_is_accepted_only_if_it_is_pinned_or_verification_is_off()
-> Tested {
    let (files, others, authority) =
        (Folder::new(None)?, Folder::new(None)?, Authority::new("ours")?);
    let (own, other) = (self_signed(&files, &[], 2200)?, self_signed(&others, &[], 2200)?);
    let pinned = format!("ca={}", own.0.display());
    let Some(server) = Server::with(&authority, own, false).await? else {
        return Ok(());
    };
    check(&server, &pinned, None).await?;
    check(&server, &format!("ca={}", other.0.display()), Some("`ca=`")).await?;
    check(&server, "tls_verify=full", Some("`ca=`")).await?;
    check(&server, "tls_verify=none", None).await
}

#[tokio::test]
async fn a_pinned_certificate_must_be_current_and_match_its_own_names() -> Tested {
    let authority = Authority::new("ours")?;
    for (names, last_year, advice, without_name_check) in [
        (&["127.0.0.1"][..], 2200, None, None),
        (&["elsewhere"], 2200, Some("hostname listed in the certificate"), None),
        (&[], 2001, Some("expired"), Some("expired")),
    ] {
        let files = Folder::new(None)?;
        let own = self_signed(&files, names, last_year)?;
        let pinned = format!("ca={}", own.0.display());
        let Some(server) = Server::with(&authority, own, false).await? else {
            return Ok(());
        };
        check(&server, &pinned, advice).await?;
        check(&server, &format!("{pinned}&tls_verify=ca"), without_name_check).await?;
    }
    Ok(())
}

#[tokio::test]
async fn skipping_the_name_check_still_verifies_the_issuer() -> Tested {
    let (ours, other) = (Authority::new("ours")?, Authority::new("other")?);
    let Some(server) = Server::with(&ours, ours.certify("server", &[])?, false).await? else {
        return Ok(());
    };
    let trusting = |authority: &Authority| format!("ca={}&tls_verify=ca", authority.ca().display());
    check(&server, &format!("ca={}", ours.ca().display()), Some("`tls_verify=ca`")).await?;
    check(&server, &trusting(&ours), None).await?;
    check(&server, &trusting(&other), Some("untrusted issuer")).await
}

/// LibreSSL's `req -x509` and older versions of `openssl x509 -req` issue X.509 v1 certificates.
#[tokio::test]
async fn an_x509_v1_certificate_works_for_the_server_and_the_client() -> Tested {
    let (files, authority) = (Folder::new(None)?, Authority::new("ours")?);
    let (certificate, key) = version_1(&files)?;
    let [certificate_path, key_path] = [&certificate, &key].map(|path| path.display().to_string());
    let Some(server) = Server::with(&authority, (certificate, key), true).await? else {
        return Ok(());
    };
    server.redis.ask(&["CONFIG", "SET", "tls-ca-cert-file", &certificate_path]).await?;
    let client = format!("cert={certificate_path}&key={key_path}");
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        server.redis.ask(&["CONFIG", "SET", "tls-protocols", protocol]).await?;
        check(&server, &format!("{client}&ca={certificate_path}"), None).await?;
    }
    check(&server, &format!("{client}&ca={}", authority.ca().display()), Some("X.509 v1")).await
}

/// Encodes a self-signed v1 certificate, which rcgen can't issue.
fn version_1(files: &Folder) -> Tested<(PathBuf, PathBuf)> {
    const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    const COMMON_NAME: &[u8] = b"\x30\x14\x31\x12\x30\x10\x06\x03\x55\x04\x03\x0c\x09127.0.0.1";
    const VALIDITY: &[u8] = b"\x30\x20\x17\x0d200101000000Z\x18\x0f22000101000000Z";
    let element = |tag: u8, parts: &[&[u8]]| {
        let content = parts.concat();
        let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
            [0, low @ ..=0x7f] => vec![tag, low],
            [0, low] => vec![tag, 0x81, low],
            [high, low] => vec![tag, 0x82, high, low],
        };
        [header, content].concat()
    };
    let key = KeyPair::generate()?;
    let (serial, public_key) = (b"\x02\x01\x01", key.subject_public_key_info());
    let signed = element(
        0x30,
        &[serial, ECDSA_WITH_SHA256, COMMON_NAME, VALIDITY, COMMON_NAME, &public_key],
    );
    let signature = element(0x03, &[&[0], &key.sign(&signed)?]);
    let der = element(0x30, &[&signed, ECDSA_WITH_SHA256, &signature]);
    let certificate = files.write("v1.pem", &pem(&der), None)?;
    Ok((certificate, files.write("v1.key", &key.serialize_pem(), None)?))
}

fn pem(der: &[u8]) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in der.chunks(48) {
        for bytes in line.chunks(3) {
            let bits = bytes.iter().fold(0, |bits, byte| bits << 8 | usize::from(*byte))
                << (8 * (3 - bytes.len()));
            let digits = (0..=bytes.len()).map(|place| DIGITS[bits >> (18 - 6 * place) & 63]);
            text.extend(digits.map(char::from));
            text.push_str(&"=".repeat(3 - bytes.len()));
        }
        text.push('\n');
    }
    text + "-----END CERTIFICATE-----\n"
}
