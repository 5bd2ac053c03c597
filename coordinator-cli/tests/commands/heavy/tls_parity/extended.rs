//! Translates each case for a store's real server and its native client.

use std::cell::RefCell;
use std::fs;
use std::process::Command;

use coordinator_servers::skip::found;
use coordinator_servers::{
    Kubernetes, KubernetesPrograms, MySql, Redis, RedisProgram, Stop, find_program,
};

use super::certificates::{ALL, Certificates};
use super::verdicts::check;
use crate::postgres::start_postgres;

fn for_loopback() -> Option<Certificates> {
    Certificates::new(|_| "IP:127.0.0.1".to_owned())
}

#[test]
fn postgres() {
    let Some((files, server)) = for_loopback().zip(start_postgres(&[])) else {
        return;
    };
    server.write("ca.crt", &files.read("ca.crt")).unwrap();
    let server = RefCell::new(server);
    let serve = |name: &str| {
        let mut server = server.borrow_mut();
        if name != "plain" {
            server.stop(Stop::Fast).unwrap();
            for kind in ["crt", "key"] {
                let text = files.read(&format!("{name}.{kind}"));
                server.write(&format!("server.{kind}"), &text).unwrap();
            }
            if name == "mutual" {
                let rules = "local all all md5\nhostssl all all all md5 clientcert=verify-ca";
                server.write("pg_hba.conf", rules).unwrap();
            }
            server.set(&[("ssl", "on"), ("ssl_ca_file", "ca.crt")]).unwrap();
            server.start_again().unwrap();
        }
        server.url()
    };
    check("postgres", &files, serve, |url, case| {
        let mut query = case.files(["sslrootcert=", "sslcert=", "sslkey="]);
        query.extend((case.mode != "default").then(|| format!("sslmode={}", case.mode)));
        query.extend(case.get("tls").map(|it| format!("tls={it}")));
        let url = format!("{url}?{}", query.join("&"));
        let mut psql = server.borrow().binaries().command("psql");
        psql.args(["-X", "-c", "select 1", "-d", &url]);
        (url, psql)
    });
}

#[test]
fn mysql() {
    let client = ["mariadb", "mysql"].iter().find_map(|it| find_program(it, &[]));
    let client = MySql::find().ok().and(client).ok_or("cannot find MySQL's server and client");
    // `mysql` never compares an IP address with a common name.
    let files = Certificates::new(|_| "DNS:localhost".to_owned());
    let Some((files, client)) = files.zip(found("mysql", client)) else {
        return;
    };
    let install = |name: &str| {
        for kind in ["crt", "key"] {
            let text = files.read(&format!("{name}.{kind}"));
            fs::write(files.path(&format!("server.{kind}")), text).unwrap();
        }
    };
    let start = |flags: &[&str]| MySql::start(&[MySql::NO_FLUSH, flags].concat()).unwrap();
    let flags = [("ca", "ca.crt"), ("cert", "server.crt"), ("key", "server.key")];
    let [ca, cert, key] = flags.map(|(flag, file)| format!("--ssl-{flag}={}", files.path(file)));
    install("issued");
    let (plain, server) =
        (start(&["--loose-skip-ssl", "--tls-version="]), start(&[&ca, &cert, &key]));
    let serve = |name: &str| {
        if name == "plain" {
            return plain.url();
        }
        server.crash().unwrap();
        install(name);
        server.start_again().unwrap();
        if name == "mutual" {
            let arguments = mysql_arguments(&server.url(), "ALTER USER admin REQUIRE X509");
            assert!(Command::new(&client).args(arguments).status().unwrap().success());
        }
        server.url()
    };
    check("mysql", &files, serve, |url, case| {
        let url = &url.replace("127.0.0.1", "localhost");
        let mut query = case.files(["ssl-ca=", "ssl-cert=", "ssl-key="]);
        let mode = match case.mode {
            "disable" => Some("DISABLED"),
            "require" => Some("REQUIRED"),
            "verify-ca" => Some("VERIFY_CA"),
            "verify-full" => Some("VERIFY_IDENTITY"),
            _ => None,
        };
        query.extend(mode.map(|it| format!("ssl-mode={it}")));
        let mut mysql = Command::new("mysql");
        mysql.args(mysql_arguments(url, "SELECT 1")).arg("--protocol=TCP");
        mysql.args(query.iter().map(|it| format!("--{it}")));
        (format!("{url}?{}", query.join("&")), mysql)
    });
}

fn mysql_arguments(url: &str, sql: &str) -> Vec<String> {
    let parts = url["mysql://".len()..].split([':', '@', '/']);
    let flags = ["user", "password", "host", "port"].iter().zip(parts);
    let mut arguments = vec!["--no-defaults".to_owned(), format!("--execute={sql}")];
    arguments.extend(flags.map(|(flag, value)| format!("--{flag}={value}")));
    arguments
}

#[test]
fn redis() {
    let Some((files, program)) = for_loopback().zip(found("redis-bin", RedisProgram::find()))
    else {
        return;
    };
    let serve = |name: &str| {
        let [certificate, key] = ["crt", "key"].map(|kind| files.path(&format!("{name}.{kind}")));
        let settings = [
            ("tls-cert-file", certificate.as_str()),
            ("tls-key-file", &key),
            ("tls-ca-cert-file", &files.path("ca.crt")),
            ("tls-auth-clients", if name == "mutual" { "yes" } else { "no" }),
        ];
        Redis::start(&program, &settings).unwrap()
    };
    check("redis", &files, serve, |server, case| {
        let (scheme, port) = match case.mode {
            "disable" => ("redis", server.port()),
            _ => ("rediss", server.tls_port()),
        };
        let url = format!("{scheme}://default:{}@127.0.0.1:{port}", server.password());
        let (verify, flag) = match case.mode {
            "require" => ("none", Some("--insecure")),
            "verify-ca" => ("ca", None),
            _ => ("full", None),
        };
        let flags = case.files(["--cacert ", "--cert ", "--key "]).join(" ");
        let mut client = Command::new("redis-cli");
        client.args(flags.split_whitespace()).args(flag).args(["-e", "-u", &url, "PING"]);
        let query = case.files(["ca=", "cert=", "key="]).join("&");
        (format!("{url}?tls_verify={verify}&{query}"), client)
    });
}

/// The API server is slow to start, so it has all certificates, and `tls-server-name` selects one.
#[test]
fn kubernetes() {
    let files = Certificates::new(|name| format!("DNS:{name}.test"));
    let Some((files, programs)) = files.zip(found("kubernetes", KubernetesPrograms::find())) else {
        return;
    };
    let mut flags = vec![format!("--client-ca-file={}", files.path("ca.crt"))];
    for (name, ..) in ALL {
        let path = files.path(name);
        flags.push(format!("--tls-sni-cert-key={path}.crt,{path}.key:{name}.test"));
    }
    let server = Kubernetes::start_with(&programs, flags).unwrap();
    let usual = fs::read_to_string(server.kubeconfig()).unwrap();
    let token = usual.split(['{', '}']).find(|it| it.starts_with("token:")).unwrap();
    check("kubernetes", &files, str::to_owned, |name, case| {
        let settings =
            case.files(["certificate-authority: ", "client-certificate: ", "client-key: "]);
        // The `mutual` cases have no CA. An invalid token keeps a request from being anonymous.
        let (cluster, user) = match name.as_str() {
            "mutual" => (String::new(), format!("token: x, {}", settings.join(", "))),
            _ => (settings.concat(), token.to_owned()),
        };
        let (address, skips) = (server.address(), case.mode == "require");
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'https://{address}', tls-server-name: {name}.test, \
             insecure-skip-tls-verify: {skips}, {cluster}}}}}]\n\
             users: [{{name: u, user: {{{user}}}}}]"
        );
        let path = files.path("kubeconfig");
        fs::write(&path, text).unwrap();
        let mut kubectl = Command::new("kubectl");
        let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
        kubectl.args(["--kubeconfig", &path, "get", "--raw", leases]);
        (format!("kubernetes:?kubeconfig={path}"), kubectl)
    });
}
