//! Ports for servers.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use crate::error::Error;
use crate::random;

/// The range is below the ephemeral ports (from 32,768 on Linux, from 49,152 elsewhere) and above
/// those of the conformance suite's proxy, so a stopped server finds its port free again.
const FIRST: u16 = 15_000;
const COUNT: u16 = 17_000;
/// How many ports are tried.
const TRIES: usize = 200;

/// A TCP port of 127.0.0.1 that no other test gets while this value lives, also when nothing listens.
///
/// Programs other than ours do not know of the reservation, so the first start of a server must be
/// ready to find the port taken.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// The UDP port of the same number is the reservation: all processes see it, and it ends with ours.
    _reservation: UdpSocket,
}

impl Port {
    /// Reserves a port on which nothing listens.
    pub fn free() -> Result<Self, Error> {
        let mut drawn = std::iter::repeat_with(draw).take(TRIES);
        let found = drawn.find_map(Self::reserve);
        found.ok_or_else(|| Error::Missing(format!("of {TRIES} ports not one is free")))
    }

    /// Reserves this one, unless it is reserved or something listens on it.
    pub(crate) fn reserve(number: u16) -> Option<Self> {
        let address = (Ipv4Addr::LOCALHOST, number);
        let reservation = UdpSocket::bind(address).ok()?;
        TcpListener::bind(address).ok().map(|_| Self {
            number,
            _reservation: reservation,
        })
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

fn draw() -> u16 {
    let drawn = random::number() % u64::from(COUNT);
    u16::try_from(drawn).map_or(FIRST, |drawn| FIRST + drawn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_those_that_outgoing_connections_never_get() {
        for _ in 0..1_000 {
            assert!((15_000..32_000).contains(&draw()));
        }
    }

    #[test]
    fn a_port_on_which_nothing_listens_is_not_given_out_twice() {
        let port = Port::free().unwrap();
        assert!(Port::reserve(port.number()).is_none());
    }

    #[test]
    fn a_port_on_which_something_listens_is_not_given_out() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(Port::reserve(listener.local_addr().unwrap().port()).is_none());
    }
}
