//! An open TCP connection, as `ss` lists it and as nftables matches it.

use std::net::{IpAddr, SocketAddr, SocketAddrV4};

#[derive(Debug)]
pub(super) struct Connection {
    local: SocketAddrV4,
    pub(super) peer: SocketAddrV4,
}

impl Connection {
    /// Parses a line of `ss -Htn state established`. Returns `None` unless the connection uses IPv4.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut addresses = line.split_whitespace().skip(2).map(ipv4);
        Some(Self {
            local: addresses.next()??,
            peer: addresses.next()??,
        })
    }

    /// The elements of an nftables set that match the packets in both directions.
    pub(super) fn elements(&self) -> [String; 2] {
        let element = |from: SocketAddrV4, to: SocketAddrV4| {
            format!("{} . {} . {} . {}", from.ip(), from.port(), to.ip(), to.port())
        };
        [element(self.local, self.peer), element(self.peer, self.local)]
    }
}

fn ipv4(text: &str) -> Option<SocketAddrV4> {
    let address: SocketAddr = text.parse().ok()?;
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => Some(SocketAddrV4::new(ip, address.port())),
        IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_to_a_dual_stack_listener_is_matched_as_ipv4() {
        let line = "0      0      [::ffff:10.213.4.31]:7084 [::ffff:10.213.4.61]:40112";
        assert_eq!(
            Connection::parse(line).unwrap().elements(),
            [
                "10.213.4.31 . 7084 . 10.213.4.61 . 40112",
                "10.213.4.61 . 40112 . 10.213.4.31 . 7084"
            ]
        );
    }
}
