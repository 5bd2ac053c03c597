//! The properties of this crate's parsers, for its unit tests and `cargo xtask fuzz`.

use std::iter;

use coordinator_core::{BoxError, Bytes};

use crate::PostgresConfig;
use crate::packet::{Charset, Item, Packer, PacketReader, fits};
use crate::session::ConnectionParams;

/// A parser's name, and a function that panics if an input violates one of its properties.
pub type Check = (&'static str, fn(&[u8]) -> Option<()>);

/// The checks for bus messages.
pub const FRAMES: &[Check] = &[("NOTIFY packet", packet)];

/// Returns a packet that has every kind of item.
pub fn frame_seeds() -> Vec<Vec<u8>> {
    vec!["p11;@BwcHBwcHBwcHBwcHBwcHBw1,1,0;1:a3:t/x=2:hi=4~w6kA^2,5;!0:&7,9;#1,2;1:x".into()]
}

/// Parses a URL without connecting. Returns the `Debug` output and the password.
pub fn parse_url(url: &str) -> Result<(String, Option<String>), BoxError> {
    let config = PostgresConfig::from_url(url)?.checked()?;
    let params = ConnectionParams::read(&config.url)?;
    let password = params.config.get_password().map(String::from_utf8_lossy);
    Ok((format!("{config:?}"), password.map(String::from)))
}

/// The whole messages in a packet survive being packed again, in either character set.
fn packet(input: &[u8]) -> Option<()> {
    let items = read(Bytes::copy_from_slice(input))?;
    for charset in [Charset::Utf8, Charset::Ascii] {
        let mut packer = Packer::new(charset);
        let mut packed = Vec::new();
        for item in &items {
            if let Item::Whole(frame) = item
                && fits(charset, frame).is_ok()
            {
                packer.whole(frame);
                packed.push(item.clone());
            }
        }
        let again = packer
            .take()
            .into_iter()
            .map(|packet| read(packet.into()))
            .collect::<Option<Vec<_>>>()
            .map(|packets| packets.concat());
        assert_eq!(again, Some(packed));
    }
    Some(())
}

fn read(packet: Bytes) -> Option<Vec<Item>> {
    let mut reader = PacketReader::new(packet).ok()?;
    iter::from_fn(|| reader.next(|_| true).transpose()).collect::<Result<_, _>>().ok()
}

#[test]
fn mutated_packets_round_trip_or_are_rejected() {
    coordinator_inputs::test_all(FRAMES, &frame_seeds());
}

#[test]
fn mutated_urls_never_show_or_alter_a_password() {
    coordinator_inputs::urls::test(parse_url);
}

#[test]
fn a_password_parameter_can_follow_a_host_without_a_port() {
    let (debug, password) = parse_url("postgres://a:1,b?password=a@b?secret").unwrap();
    assert_eq!(password.as_deref(), Some("a@b?secret"));
    assert!(!debug.contains("secret"), "{debug}");
}

#[test]
fn errors_do_not_quote_a_password_that_resembles_a_query() {
    for url in [
        "postgres://me:a@b?secret@h",
        "postgres://h:?password=a@b?secret",
        "postgres://me:a@b?takeover=secret@h",
    ] {
        let error = parse_url(url).unwrap_err().to_string();
        assert!(error.contains("%40") && !error.contains("secret"), "{error}");
    }
}

#[test]
fn a_password_in_a_connection_string_can_resemble_a_url() {
    let (config, password) = parse_url("host=h schema=billing password=a://b?c&&d").unwrap();
    assert!(config.contains("billing"), "{config}");
    assert_eq!(password.as_deref(), Some("a://b?c&&d"));
}
