//! Loads the client certificate from a kubeconfig or its credential plugin. kube only does this
//! inside its own TLS setup. All calls are blocking.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coordinator_backend_kit::__private::TlsData;
use coordinator_core::BoxError;
use kube::config::AuthInfo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use secrecy::ExposeSecret;

use crate::credentials::Certificate;

/// A client certificate and its key.
pub(crate) type Identity = (TlsData, TlsData);

/// A certificate that a plugin has `issued` takes precedence.
pub(crate) fn load(
    user: &AuthInfo,
    issued: Option<&Certificate>,
) -> Result<Option<Identity>, BoxError> {
    if let Some(issued) = issued {
        return parse(issued.chain.as_bytes(), issued.key.as_bytes()).map(Some);
    }
    let chain_data = user.client_certificate_data.as_deref();
    let chain = read("client-certificate", chain_data, user.client_certificate.as_deref())?;
    let key_data = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    let key = read("client-key", key_data, user.client_key.as_deref())?;
    match (chain, key) {
        (Some(chain), Some(key)) => parse(&chain, &key).map(Some),
        (None, None) => Ok(None),
        (Some(_), None) | (None, Some(_)) => {
            Err("`client-certificate` and `client-key` must be set together".into())
        }
    }
}

/// The parser's errors can quote the key, so they are omitted.
fn parse(chain: &[u8], key: &[u8]) -> Result<Identity, BoxError> {
    let chain = CertificateDer::pem_slice_iter(chain)
        .map(|certificate| Some(certificate.ok()?.to_vec()))
        .collect::<Option<Vec<_>>>()
        .filter(|chain| !chain.is_empty())
        .ok_or("the client certificate is not in PEM format")?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map(|key| key.secret_der().to_vec())
        .map_err(|_| "the client key is not an unencrypted key in PEM format")?;
    Ok((TlsData::Der(chain), TlsData::Der(vec![key])))
}

/// Reads a setting that is either inline or in a file.
fn read(name: &str, data: Option<&str>, path: Option<&str>) -> Result<Option<Vec<u8>>, String> {
    let bytes = match (data, path) {
        (Some(data), _) => {
            STANDARD.decode(data).map_err(|_| format!("`{name}-data` is not valid base64"))?
        }
        (None, Some(path)) => {
            fs::read(path).map_err(|error| format!("cannot read `{name}`: {error}"))?
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(bytes))
}
