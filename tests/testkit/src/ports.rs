//! Allocates ports for processes that a test starts itself. The servers of `tests/services` choose their own ports.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// The lowest port to allocate. The range lies below Linux's ephemeral ports, so that an outgoing connection cannot
/// take the port of a process that is briefly down. It is also below the range that `tests/services` uses.
const LOWEST: u16 = 10_000;
const COUNT: u16 = 10_000;

/// No port of the range is free.
#[derive(Debug, thiserror::Error)]
#[error("could not find a free port on 127.0.0.1: all from {LOWEST} to {} are taken", LOWEST + COUNT - 1)]
pub struct NoFreePort;

/// Returns a free TCP port on 127.0.0.1. No other call gets it, in any process, until this process exits.
pub fn free_port() -> Result<u16, NoFreePort> {
    let start = rand::random_range(0..COUNT);
    for port in (0..COUNT).map(|step| LOWEST + (start + step) % COUNT) {
        // The UDP port with the same number is the reservation, which the kernel releases even after a crash.
        if let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            std::mem::forget(reservation);
            return Ok(port);
        }
    }
    Err(NoFreePort)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_port_returns_distinct_bindable_ports() {
        let first = free_port().unwrap();
        let second = free_port().unwrap();
        assert_ne!(first, second);
        for port in [first, second] {
            assert!((LOWEST..LOWEST + COUNT).contains(&port));
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }
}
