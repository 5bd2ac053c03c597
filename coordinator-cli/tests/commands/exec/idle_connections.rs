//! Clients that connect to `--listen` or `serve`, and never finish a request.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::lab::{Lab, MAX_WAIT, Process, binary};

const FILE_LIMIT: usize = 64;

/// Returns a process with few file descriptors, and its address.
fn start(lab: &Lab, arguments: &str) -> (Process, String) {
    let mut shell = lab.program("sh");
    let script = format!(r#"ulimit -n {FILE_LIMIT} && exec "$0" {arguments}"#);
    shell.args(["-c", &script, &binary()]);
    let mut process = Process::start(shell);
    let address = process.after("at http://").replace('/', "");
    (process, address)
}

fn send(address: &str, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(MAX_WAIT)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

fn response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// Opens more connections than the server has descriptors, and checks that a probe gets through.
fn crowd(address: &str) -> Vec<TcpStream> {
    let texts = ["", "GET /hea", "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n"];
    let texts = texts.iter().cycle().take(120);
    let idle = texts.map(|text| send(address, text)).collect();
    assert!(response(send(address, "GET /healthz HTTP/1.0\r\n\r\n")).ends_with("ok\n"));
    idle
}

#[test]
fn jobs_and_probes_continue() {
    let lab = Lab::new();
    let (mut member, address) =
        start(&lab, "exec --listen 0 --ttl 30s --every @yearly --name job true");
    member.after("waiting for the next run");
    let _idle = crowd(&address);
    lab.expect("schedule run job --wait", 0, "succeeded");
}

#[test]
fn the_status_page_stays_available() {
    let lab = Lab::new();
    let (_server, address) = start(&lab, "serve --listen 0");
    crowd(&address);
}

mod extended {
    use super::*;

    #[test]
    fn a_connection_without_a_request_is_closed() {
        let lab = Lab::new();
        let (_server, address) = start(&lab, "serve --listen 0");
        for stream in ["", "GET /hea"].map(|text| send(&address, text)) {
            assert_eq!(response(stream), "");
        }
    }
}
