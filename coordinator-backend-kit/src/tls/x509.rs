//! Reads the certificate fields that rustls doesn't expose.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode, EncodeValue};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::{Certificate, TbsCertificate, Version};

pub(super) struct CertificateFields(TbsCertificate);

impl CertificateFields {
    /// Returns `None` if the certificate is malformed. Doesn't verify its signature.
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        Some(Self(Certificate::from_der(der).ok()?.tbs_certificate().clone()))
    }

    pub(super) fn is_v1(&self) -> bool {
        self.0.version() == Version::V1
    }

    pub(super) fn has_alternative_names(&self) -> bool {
        self.0
            .extensions()
            .into_iter()
            .flatten()
            .any(|extension| extension.extn_id == SubjectAltName::OID)
    }

    /// Compares the first common name as libpq does. A leading `*` stands for one label.
    pub(super) fn has_common_name(&self, host: &str) -> bool {
        let mut attributes = self.0.subject().iter();
        let name = attributes.find(|attribute| attribute.oid == COMMON_NAME);
        let is_named = |text: &str| {
            name.is_some_and(|name| name.value.value().eq_ignore_ascii_case(text.as_bytes()))
        };
        is_named(host)
            || host.split_once('.').is_some_and(|(_, domain)| is_named(&format!("*.{domain}")))
    }

    /// Returns the encoded `SubjectPublicKeyInfo`.
    pub(super) fn public_key(&self) -> Result<Vec<u8>, CertificateError> {
        self.0.subject_public_key_info().to_der().map_err(|_| CertificateError::BadEncoding)
    }

    /// Returns the algorithm identifier, in rustls's encoding, and the public key.
    pub(super) fn public_key_parts(&self) -> Option<(Vec<u8>, &[u8])> {
        let info = self.0.subject_public_key_info();
        let mut algorithm = Vec::new();
        info.algorithm.encode_value(&mut algorithm).ok()?;
        Some((algorithm, info.subject_public_key.as_bytes()?))
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        let validity = self.0.validity();
        if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet);
        }
        if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired);
        }
        Ok(())
    }
}
