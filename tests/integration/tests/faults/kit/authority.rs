//! A certificate authority for one test.

use std::path::{Path, PathBuf};

use coordinator_servers::Folder;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::Tested;

/// A certificate authority, and a directory with the certificates it has signed. Dropping it
/// removes the directory.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    ca: PathBuf,
    folder: Folder,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Tested<Self> {
        let mut wanted = CertificateParams::new([])?;
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        wanted.distinguished_name.push(DnType::CommonName, name);
        let issuer = CertifiedIssuer::self_signed(wanted, KeyPair::generate()?)?;
        let folder = Folder::new(None)?;
        let ca = folder.write("ca.pem", &issuer.pem(), None)?;
        Ok(Self { issuer, ca, folder })
    }

    /// Returns the path of the CA certificate.
    pub(crate) fn ca(&self) -> &Path {
        &self.ca
    }

    /// Writes the CA's private key to a file, and returns the path.
    pub(crate) fn key(&self) -> Tested<PathBuf> {
        let key = self.issuer.key().serialize_pem();
        Ok(self.folder.write("ca.key", &key, None)?)
    }

    /// Issues a certificate for these names. Returns the paths of the certificate and its key.
    pub(crate) fn certify(&self, file: &str, names: &[&str]) -> Tested<(PathBuf, PathBuf)> {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let key = KeyPair::generate()?;
        let certificate = CertificateParams::new(names)?.signed_by(&key, &self.issuer)?;
        let write =
            |kind: &str, text: &str| self.folder.write(&format!("{file}.{kind}"), text, None);
        Ok((write("pem", &certificate.pem())?, write("key", &key.serialize_pem())?))
    }
}
