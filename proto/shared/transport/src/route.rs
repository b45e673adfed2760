//! Detects a proxy or address translation (NAT) between a client and a server, by comparing how both see one connection.

use std::net::SocketAddr;

use tokio::net::TcpStream;

/// The header for detecting a proxy. A request carries the [`Route`] that the client sees. The response carries
/// [`DIRECT_ROUTE`] if the server sees the same route.
pub const ROUTE_HEADER: &str = "towpath-route";
pub const DIRECT_ROUTE: &str = "direct";

/// Both ends of a TCP connection, as one end sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

impl Route {
    pub fn from_client_socket(socket: &TcpStream) -> std::io::Result<Self> {
        Ok(Self {
            client: socket.local_addr()?,
            server: socket.peer_addr()?,
        })
    }

    pub(crate) fn from_server_socket(socket: &TcpStream) -> std::io::Result<Self> {
        Ok(Self {
            client: socket.peer_addr()?,
            server: socket.local_addr()?,
        })
    }

    /// Formats the route identically at both ends of a direct connection, even though a dual-stack listener sees
    /// IPv4-mapped IPv6 addresses.
    pub fn to_header_value(&self) -> String {
        let canonical = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        format!("{} {}", canonical(self.client), canonical(self.server))
    }
}
