//! Resets a producer's connections instead of closing them, so that a broker serves none of their remaining requests.
//!
//! After a normal close, the kernel retransmits unsent data until the network is back, and a broker still reads a
//! request that is queued behind one waiting for replication. If the task has moved to another worker meanwhile, its
//! old records would be written after the records of its next run.

use std::collections::HashSet;
use std::ffi::c_int;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The open sockets of one client.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    /// Locked while a socket is used or closed, so that its descriptor cannot be reused meanwhile.
    open: Mutex<HashSet<c_int>>,
}

impl Sockets {
    /// Resets all connections now. librdkafka then fails their requests and reconnects.
    pub(crate) fn reset(&self) {
        // On Linux, connecting to `AF_UNSPEC` resets a connection but keeps its descriptor valid.
        let nowhere = libc::sockaddr {
            sa_family: libc::AF_UNSPEC.try_into().unwrap_or(0),
            sa_data: [0; 14],
        };
        for &socket in self.open().iter() {
            // SAFETY: the address has the length that is passed. A failure only leaves the connection as it is.
            unsafe { libc::connect(socket, &raw const nowhere, length_of(&nowhere)) };
        }
    }

    /// Creates a socket that resets its connection when it is closed, also if the process is killed.
    pub(super) fn create(&self, domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        let mut open = self.open();
        // SAFETY: the call takes no pointers.
        let socket = unsafe { libc::socket(domain, kind | libc::SOCK_CLOEXEC, protocol) };
        if socket >= 0 {
            let linger = libc::linger {
                l_onoff: 1,
                l_linger: 0,
            };
            let value = (&raw const linger).cast();
            let length = length_of(&linger);
            // SAFETY: the value has the length that is passed. A failure only leaves the normal way of closing.
            unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_LINGER, value, length) };
            open.insert(socket);
        }
        socket
    }

    /// # Safety
    /// The caller owns the socket and does not use it afterwards.
    pub(super) unsafe fn close(&self, socket: c_int) -> c_int {
        let mut open = self.open();
        open.remove(&socket);
        // SAFETY: guaranteed by the caller.
        unsafe { libc::close(socket) }
    }

    fn open(&self) -> MutexGuard<'_, HashSet<c_int>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn length_of<T>(value: &T) -> libc::socklen_t {
    size_of_val(value).try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;

    /// Returns a connected socket and its peer.
    fn connect(sockets: &Sockets) -> (c_int, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let socket = sockets.create(libc::AF_INET, libc::SOCK_STREAM, 0);
        let address = libc::sockaddr_in {
            sin_family: libc::AF_INET.try_into().unwrap(),
            sin_port: listener.local_addr().unwrap().port().to_be(),
            sin_addr: libc::in_addr {
                s_addr: Ipv4Addr::LOCALHOST.to_bits().to_be(),
            },
            sin_zero: [0; 8],
        };
        // SAFETY: the address has the length that is passed.
        let result = unsafe { libc::connect(socket, (&raw const address).cast(), length_of(&address)) };
        assert_eq!(result, 0);
        (socket, listener.accept().unwrap().0)
    }

    #[test]
    fn peer_sees_a_reset_after_a_close_and_after_an_explicit_reset() {
        let sockets = Sockets::default();
        let (closed, mut first) = connect(&sockets);
        let (_kept, mut second) = connect(&sockets);
        // SAFETY: the socket is not used afterwards.
        unsafe { sockets.close(closed) };
        assert_eq!(
            first.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
        sockets.reset();
        assert_eq!(
            second.read(&mut [0]).unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
    }
}
