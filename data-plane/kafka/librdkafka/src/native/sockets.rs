//! Discards requests that a producer has written to a socket and that have not reached the broker.
//!
//! The kernel retransmits such data until the network is back, even after the socket is closed. The records of a task
//! that has moved away meanwhile would then be written after those of its next run.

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
    /// Resets the connections whose peer has stopped acknowledging data. librdkafka then reconnects. A broker that only
    /// reads slowly is spared, because losing its responses would repeat records.
    pub(crate) fn reset_retransmitting(&self) {
        self.open()
            .iter()
            .copied()
            .filter(|socket| is_retransmitting(*socket))
            .for_each(reset);
    }

    pub(super) fn create(&self, domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        let mut open = self.open();
        // SAFETY: the call takes no pointers.
        let socket = unsafe { libc::socket(domain, kind | libc::SOCK_CLOEXEC, protocol) };
        open.extend((socket >= 0).then_some(socket));
        socket
    }

    /// # Safety
    /// The caller owns the socket and does not use it afterwards.
    pub(super) unsafe fn close(&self, socket: c_int) -> c_int {
        let mut open = self.open();
        open.remove(&socket);
        if has_unacknowledged_data(socket) {
            reset(socket);
        }
        // SAFETY: guaranteed by the caller.
        unsafe { libc::close(socket) }
    }

    fn open(&self) -> MutexGuard<'_, HashSet<c_int>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_retransmitting(socket: c_int) -> bool {
    // The start of `struct tcp_info`: `tcpi_state`, `tcpi_ca_state` and `tcpi_retransmits`.
    let (mut info, mut length) = ([0_u8; 3], 3);
    // SAFETY: the kernel writes at most `length` bytes. On failure they stay 0.
    unsafe {
        libc::getsockopt(
            socket,
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast(),
            &raw mut length,
        )
    };
    info[2] > 0
}

fn has_unacknowledged_data(socket: c_int) -> bool {
    let mut bytes: c_int = 0;
    // SAFETY: this request writes one `int`. On failure `bytes` stays 0.
    unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &raw mut bytes) };
    bytes > 0
}

fn reset(socket: c_int) {
    // On Linux, connecting to `AF_UNSPEC` resets the connection and empties its queues, but keeps the descriptor valid.
    let nowhere = libc::sockaddr {
        sa_family: libc::AF_UNSPEC.try_into().unwrap_or(0),
        sa_data: [0; 14],
    };
    let length = size_of_val(&nowhere).try_into().unwrap_or(0);
    // SAFETY: the address has the length that is passed. A failure only leaves the connection as it is.
    unsafe { libc::connect(socket, &raw const nowhere, length) };
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::{AsRawFd, IntoRawFd};

    use super::*;

    /// Returns a connection whose peer does not read, that peer, and the number of bytes written.
    fn blocked() -> (TcpStream, TcpStream, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        near.set_nonblocking(true).unwrap();
        let written = std::iter::from_fn(|| near.write(&[0; 65_536]).ok()).sum();
        (near, listener.accept().unwrap().0, written)
    }

    #[test]
    fn closing_a_socket_discards_data_that_has_not_reached_the_peer() {
        let (near, mut peer, written) = blocked();
        // SAFETY: the stream has given up the socket.
        assert_eq!(unsafe { Sockets::default().close(near.into_raw_fd()) }, 0);
        let mut received = Vec::new();
        let error = peer.read_to_end(&mut received).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        assert!(received.len() < written);
    }

    #[test]
    fn reset_spares_an_idle_connection() {
        let (near, mut peer, written) = blocked();
        peer.read_exact(&mut vec![0; written]).unwrap();
        peer.write_all(b"x").unwrap();
        near.set_nonblocking(false).unwrap();
        (&near).read_exact(&mut [0]).unwrap();
        let sockets = Sockets::default();
        sockets.open().insert(near.as_raw_fd());
        sockets.reset_retransmitting();
        (&near).write_all(b"y").unwrap();
        peer.read_exact(&mut [0]).unwrap();
    }
}
