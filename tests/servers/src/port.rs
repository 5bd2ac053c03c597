//! Port reservations for test servers.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use crate::error::Error;
use crate::random;

/// This range is below the ephemeral ports (32,768 and up on Linux, 49,152 elsewhere) and above the
/// conformance proxy's ports, so a server's port is still free when it restarts.
const FIRST: u16 = 15_000;
const COUNT: u16 = 17_000;
/// Number of ports to try.
const TRIES: usize = 200;

/// A TCP port on 127.0.0.1 that is reserved until this value is dropped, even while nothing is
/// listening.
///
/// Only other tests honor the reservation, so a server may still find the port in use when it first
/// starts.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// Binding the same UDP port acts as a system-wide lock that is released when this process
    /// exits.
    _reservation: UdpSocket,
}

impl Port {
    /// Reserves an unused port.
    pub fn free() -> Result<Self, Error> {
        let mut drawn = std::iter::repeat_with(random_port).take(TRIES);
        let found = drawn.find_map(Self::reserve);
        found.ok_or_else(|| Error::Missing(format!("no free port found after {TRIES} attempts")))
    }

    /// Reserves the given port, unless it is already reserved or in use.
    pub(crate) fn reserve(number: u16) -> Option<Self> {
        let address = (Ipv4Addr::LOCALHOST, number);
        let reservation = UdpSocket::bind(address).ok()?;
        TcpListener::bind(address).ok().map(|_| Self { number, _reservation: reservation })
    }

    /// Returns the port number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

fn random_port() -> u16 {
    let drawn = random::number() % u64::from(COUNT);
    u16::try_from(drawn).map_or(FIRST, |drawn| FIRST + drawn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_outside_the_ephemeral_range() {
        for _ in 0..1_000 {
            assert!((15_000..32_000).contains(&random_port()));
        }
    }

    #[test]
    fn a_port_cannot_be_reserved_twice() {
        let port = Port::free().unwrap();
        assert!(Port::reserve(port.number()).is_none());
    }

    #[test]
    fn a_port_in_use_cannot_be_reserved() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(Port::reserve(listener.local_addr().unwrap().port()).is_none());
    }
}
