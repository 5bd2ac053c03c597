//! Issues the table's certificates with `openssl`.

use std::fs;
use std::path::Path;
use std::process::Command;

use coordinator_servers::Tool;
use tempfile::TempDir;

const CA: &str = "basicConstraints=CA:TRUE";
const LEAF: &str = "basicConstraints=CA:FALSE";
const NAMED: &str = "subjectAltName=ALTERNATIVE";
const MISNAMED: &str = "subjectAltName=DNS:elsewhere.test";

/// Each certificate's name, issuer, common name and extensions. Without extensions, it is X.509 v1.
pub(super) const ALL: [(&str, Option<&str>, &str, &[&str]); 16] = [
    ("ca", None, "ca", &[CA]),
    ("other", None, "other", &[CA]),
    ("system", None, "system", &[CA]),
    ("issued", Some("ca"), "HOST", &[LEAF, NAMED]),
    ("mutual", Some("ca"), "HOST", &[LEAF, NAMED]),
    // `new` reissues this one with the CA and past dates.
    ("expired", None, "HOST", &[LEAF, NAMED]),
    ("misnamed", Some("ca"), "elsewhere", &[LEAF, MISNAMED]),
    ("public", Some("system"), "HOST", &[LEAF, NAMED]),
    ("public-misnamed", Some("system"), "x", &[LEAF, MISNAMED]),
    ("common-name", Some("ca"), "HOST", &[LEAF]),
    ("v1", Some("ca"), "HOST", &[]),
    ("self", None, "HOST", &[CA, NAMED]),
    ("self-v1", None, "HOST", &[]),
    ("self-misnamed", None, "elsewhere", &[CA]),
    ("client", Some("ca"), "app", &[LEAF]),
    ("client-v1", Some("ca"), "app", &[]),
];

/// A directory with `NAME.crt` and `NAME.key` for each certificate.
pub(super) struct Certificates(TempDir);

impl Certificates {
    /// `host` returns the alternative name of the server with a certificate, such as `IP:127.0.0.1`.
    pub(super) fn new(host: fn(&str) -> String) -> Option<Self> {
        Tool::OpenSsl.or_skip()?;
        let all = Self(tempfile::tempdir().unwrap());
        for (name, issuer, common_name, extensions) in ALL {
            let issuer = issuer.map(|it| format!("-CA {it}.crt -CAkey {it}.key"));
            let request = format!(
                "req -x509 -config /dev/null -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 \
                 -subj /CN={common_name} -out {name}.crt -keyout {name}.key {}",
                issuer.unwrap_or_default()
            );
            let (request, host) = ([&[&*request], extensions].concat(), host(name));
            let request = request.join(" -addext ").replace("ALTERNATIVE", &host);
            let request = request.replace("HOST", host.split_once(':').unwrap().1);
            // OpenSSL 3.2 and later need this flag, which earlier versions don't have.
            if !extensions.is_empty() || all.openssl(&format!("{request} -x509v1")).is_err() {
                all.openssl(&request).unwrap();
            }
            let text = all.openssl(&format!("x509 -text -in {name}.crt")).unwrap();
            assert_eq!(text.contains("Version: 1"), extensions.is_empty(), "{text}");
        }
        let expire =
            |dates| all.openssl(&format!("x509 -in expired.crt -CA ca.crt -CAkey ca.key {dates}"));
        // OpenSSL 3.4 added these flags, and stopped accepting a negative period.
        let expired = expire("-not_before 200101000000Z -not_after 210101000000Z")
            .or_else(|_| expire("-days -1"));
        fs::write(all.path("expired.crt"), expired.unwrap()).unwrap();
        Some(all)
    }

    pub(super) fn folder(&self) -> &Path {
        self.0.path()
    }

    pub(super) fn path(&self, file: &str) -> String {
        self.folder().join(file).display().to_string()
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn openssl(&self, arguments: &str) -> Result<String, String> {
        let mut openssl = Command::new("openssl");
        openssl.current_dir(self.folder()).args(arguments.split_whitespace());
        let output = openssl.output().unwrap();
        if !output.status.success() {
            return Err(format!("{arguments}: {output:?}"));
        }
        Ok(String::from_utf8(output.stdout).unwrap())
    }
}
