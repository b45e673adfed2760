//! Listen addresses without a host, which mean all interfaces.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

/// Returns the address at which a listener accepts IPv4 and, if this machine has it, IPv6.
pub fn all_interfaces() -> IpAddr {
    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)) {
        Ok(_) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Completes `:PORT` with [`all_interfaces`]. Returns any other listen address unchanged.
pub fn with_host(address: String) -> String {
    match address.strip_prefix(':').map(str::parse) {
        Some(Ok(port)) => SocketAddr::new(all_interfaces(), port).to_string(),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn address_without_a_host_accepts_each_family_that_the_machine_has() {
        let listener = TcpListener::bind(with_host(":0".to_owned())).unwrap();
        let port = listener.local_addr().unwrap().port();

        for loopback in ["127.0.0.1", "::1"] {
            let is_available = TcpListener::bind((loopback, 0)).is_ok();
            assert_eq!(TcpStream::connect((loopback, port)).is_ok(), is_available);
        }
        for complete in ["127.0.0.1:1", "::1", "[::1]:1", "node:1"] {
            assert_eq!(with_host(complete.to_owned()), complete);
        }
    }
}
