//! Starts servers whose certificates come from a private CA.

use std::process::Command;

use coordinator_servers::{Binaries, Folder, MySql, Postgres, Redis, RedisProgram, Stop, Template};

use super::{output, read};
use crate::error::Error;
use crate::provision::{Servers, Store, mysql};

pub(super) struct TlsServers {
    postgres: Postgres,
    /// A server whose certificate aws-lc-rs can verify, but ring can't.
    p521: Postgres,
    redis: Redis,
    mysql: MySql,
    certificates: Certificates,
}

impl TlsServers {
    pub(super) fn start() -> Result<Self, Error> {
        // These install the servers' programs if that is allowed.
        drop(Servers::if_available(Store::Postgres)?);
        drop(Servers::if_available(Store::Redis)?);
        mysql::provide()?;

        let certificates = Certificates::new()?;
        let template = Template::make(Binaries::find()?)?;
        let [ca, certificate, key] =
            ["ca.crt", "P-256.crt", "P-256.key"].map(|name| certificates.path(name));
        let redis = [
            ("tls-cert-file", certificate.as_str()),
            ("tls-key-file", &key),
            ("tls-ca-cert-file", &ca),
            ("tls-auth-clients", "no"),
        ];
        let mysql = [format!("--ssl-cert={certificate}"), format!("--ssl-key={key}")];
        Ok(Self {
            postgres: certificates.postgres(&template, "P-256")?,
            p521: certificates.postgres(&template, "P-521")?,
            redis: Redis::start(&RedisProgram::find()?, &redis)?,
            mysql: MySql::start(&[MySql::NO_FLUSH, &[&mysql[0], &mysql[1]]].concat())?,
            certificates,
        })
    }

    /// Returns the environment that `tests/hosts/tls.rs` expects.
    pub(super) fn variables(&self) -> [(&'static str, String); 5] {
        [
            ("SSL_CERT_FILE", self.certificates.path("ca.crt")),
            ("POSTGRES_URL", verified(&self.postgres)),
            ("P521_URL", verified(&self.p521)),
            ("REDIS_URL", self.redis_url()),
            ("MYSQL_URL", self.mysql_url()),
        ]
    }

    /// Returns a URL for each store, all of which verify the server.
    pub(super) fn store_urls(&self) -> [String; 3] {
        let redis = format!("{}?trust_empty_store=true", self.redis_url());
        [verified(&self.postgres), redis, self.mysql_url()]
    }

    pub(super) fn plain_postgres_url(&self) -> String {
        self.postgres.url()
    }

    fn redis_url(&self) -> String {
        let (password, port) = (self.redis.password(), self.redis.tls_port());
        format!("rediss://:{password}@127.0.0.1:{port}")
    }

    fn mysql_url(&self) -> String {
        let url = self.mysql.url();
        format!("{url}?ssl-mode=verify_identity&trust_empty_store=true")
    }
}

fn verified(server: &Postgres) -> String {
    format!("{}?sslmode=verify-full", server.url())
}

/// A CA, and a certificate for 127.0.0.1 on each curve.
struct Certificates(Folder);

impl Certificates {
    fn new() -> Result<Self, Error> {
        let folder = Folder::new(None)?;
        let request = |name: &str, curve: &str, more: &str| {
            let arguments = format!(
                "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:{curve} -subj /CN={name} \
                 -out {name}.crt -keyout {name}.key {more}"
            );
            let mut openssl = Command::new("openssl");
            openssl.current_dir(folder.path());
            output(openssl.args(arguments.split_whitespace()))
        };
        request("ca", "P-256", "")?;
        let leaf = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
                    -addext subjectAltName=IP:127.0.0.1";
        for curve in ["P-256", "P-521"] {
            request(curve, curve, leaf)?;
        }
        Ok(Self(folder))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn postgres(&self, template: &Template, curve: &str) -> Result<Postgres, Error> {
        let mut server = Postgres::start(template, &[])?;
        server.stop(Stop::Fast)?;
        for kind in ["crt", "key"] {
            let text = read(&self.0.path().join(format!("{curve}.{kind}")))?;
            server.write(&format!("server.{kind}"), &text)?;
        }
        server.set(&[("ssl", "on")])?;
        server.start_again()?;
        Ok(server)
    }
}
