//! TLS with rustls. As in libpq, `prefer` and `require` encrypt; `verify-ca` and `verify-full` also
//! authenticate the server.

use std::sync::Arc;

use coordinator_backend_kit::{root_certificates, with_client_certificate};
use coordinator_core::BoxError;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio_postgres::config::{Config, SslMode, SslNegotiation};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::socket::{HostAddress, SocketStream};
use super::url::TlsOptions;
use crate::error::ConnectError;

/// The TLS configuration for all hosts of a URL.
#[derive(Debug, Clone)]
pub(super) struct Tls {
    config: Arc<ClientConfig>,
}

type Connector = <MakeRustlsConnect as MakeTlsConnect<SocketStream>>::TlsConnect;

impl Tls {
    pub(super) fn new(config: &Config, options: &TlsOptions) -> Result<Self, ConnectError> {
        Self::build(config, options).map_err(|error| ConnectError::Tls {
            host: "the server".to_owned(),
            reason: error.to_string(),
        })
    }

    fn build(config: &Config, options: &TlsOptions) -> Result<Self, BoxError> {
        // The provider is passed explicitly, not installed: the application's own choice stays
        // untouched.
        let provider = Arc::new(ring::default_provider());
        let verifies = options.verifies_certificate && config.get_ssl_mode() != SslMode::Disable;
        let chain_verifier = verifies
            .then(|| verifier(options, provider.clone()))
            .transpose()?;
        let signatures = provider.signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> = match chain_verifier {
            Some(chain_verifier) if options.verifies_host_name => chain_verifier,
            chain_verifier => Arc::new(IgnoreHostName {
                signatures,
                chain_verifier,
            }),
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut client = with_client_certificate(builder, options.client_certificate.as_ref())?;
        if config.get_ssl_negotiation() == SslNegotiation::Direct {
            // With direct negotiation the server requires this ALPN protocol.
            client.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        Ok(Self {
            config: Arc::new(client),
        })
    }

    /// The connector for one host.
    pub(super) fn connector(&self, address: &HostAddress) -> Connector {
        let name = match address {
            HostAddress::Tcp { name, .. } => name,
            HostAddress::Unix(_) => "",
        };
        let mut make = MakeRustlsConnect::new((*self.config).clone());
        let Ok(connector) = MakeTlsConnect::<SocketStream>::make_tls_connect(&mut make, name);
        connector
    }
}

/// Verifies a certificate against the trusted roots, and against the host's name.
fn verifier(
    options: &TlsOptions,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, BoxError> {
    let roots = root_certificates(options.root_certificates.as_deref())?;
    if roots.is_empty() {
        return Err("no root certificate was found: name a file by `sslrootcert`".into());
    }
    Ok(WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?)
}

/// Verifies handshake signatures and, with a `chain_verifier`, who signed the certificate. The host
/// name is not checked.
#[derive(Debug)]
struct IgnoreHostName {
    signatures: WebPkiSupportedAlgorithms,
    /// `None`: the connection is encrypted, but the server is not authenticated.
    chain_verifier: Option<Arc<WebPkiServerVerifier>>,
}

impl ServerCertVerifier for IgnoreHostName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(chain_verifier) = &self.chain_verifier else {
            return Ok(ServerCertVerified::assertion());
        };
        match chain_verifier.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.signatures)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.signatures)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_schemes()
    }
}
