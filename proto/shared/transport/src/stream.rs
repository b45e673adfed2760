//! A connection that fails once the peer's certificate is revoked or expires, or once the peer stops reading. Sessions
//! and Raft connections last for weeks, so checking only at the handshake is not enough.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::tls::{Configs, Tls};

/// How often the peer's certificate is checked for expiry.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a write may stall because the peer is not reading.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// The peer's certificate chain, with the time and configuration of its last verification.
pub(crate) struct Verified {
    pub(crate) tls: Tls,
    pub(crate) with: Arc<Configs>,
    pub(crate) at: Instant,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The server's name, or `None` if the peer is a client.
    pub(crate) server: Option<ServerName<'static>>,
    pub(crate) on_failure: Box<dyn Fn(&rustls::Error) + Send>,
}

pub(crate) struct Stream {
    io: Box<dyn Io>,
    verified: Result<Option<Verified>, rustls::Error>,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl Verified {
    fn refresh(&mut self) -> Result<(), rustls::Error> {
        let configs = self.tls.configs();
        if !Arc::ptr_eq(&configs, &self.with) || self.at.elapsed() >= EXPIRY_CHECK_INTERVAL {
            configs
                .verify(&self.chain, self.server.as_ref())
                .inspect_err(&self.on_failure)?;
            self.with = configs;
            self.at = Instant::now();
        }
        Ok(())
    }
}

impl Stream {
    pub(crate) fn new(io: impl Io + 'static, verified: Option<Verified>) -> Self {
        Self {
            io: Box::new(io),
            verified: Ok(verified),
            stalled: None,
        }
    }

    fn check(&mut self) -> io::Result<()> {
        if let Ok(Some(verified)) = &mut self.verified
            && let Err(error) = verified.refresh()
        {
            self.verified = Err(error);
        }
        match &self.verified {
            Ok(_) => Ok(()),
            Err(error) => Err(io::Error::other(error.clone())),
        }
    }

    fn within_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stalled = None;
            return polled;
        }
        let timer = self.stalled.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let polled = Pin::new(&mut self.io).poll_write_vectored(context, slices);
        self.within_timeout(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_flush(context);
        self.within_timeout(context, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_shutdown(context);
        self.within_timeout(context, polled)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn write_times_out_when_the_client_stops_reading() {
        let (ours, _theirs) = tokio::io::duplex(8);
        let written = Stream::new(ours, None).write_all(&[0; 16]).await;
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
