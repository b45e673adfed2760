//! A fake MySQL server that implements only the handshake, for authentication plugins and certificates that the real
//! test server lacks. It accepts one client, requests a given plugin, and rejects every login.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::JoinHandle;

use openssl::ssl::{SslAcceptor, SslMethod, SslStream, SslVerifyMode};
use openssl::x509::store::X509StoreBuilder;

use crate::certificates::Identity;

const TLS: u32 = 0x800;
/// Capability flags: hashed passwords, named authentication plugins and the 4.1 protocol.
const CAPABILITIES: u32 = 0x0008_a201;
const SALT: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz012345";

/// The data that the client sent during the handshake.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) is_encrypted: bool,
    /// The subject of the client's certificate.
    pub(crate) certificate: Option<String>,
    /// The client's responses to the authentication plugin.
    pub(crate) answers: Vec<Vec<u8>>,
}

pub(crate) struct FakeMySql {
    pub(crate) port: u16,
    talk: JoinHandle<Option<Received>>,
}

impl FakeMySql {
    /// Starts the server, with TLS if `identity` is set. The packets in `more` are sent after the plugin's salt.
    pub(crate) fn start(
        identity: Option<&Identity>,
        plugin: &'static str,
        more: &'static [&'static [u8]],
    ) -> Self {
        let acceptor = identity.map(acceptor);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let talk = std::thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            // The client may disconnect at any point if it rejects the server.
            talk(stream, acceptor.as_ref(), plugin, more).ok()
        });
        Self { port, talk }
    }

    /// Returns what the client sent, or `None` if it disconnected before responding.
    pub(crate) async fn received(self) -> Option<Received> {
        // Do not block this thread: the client may still need it to disconnect.
        let talk = tokio::task::spawn_blocking(|| self.talk.join().unwrap());
        talk.await.unwrap()
    }
}

/// Builds a TLS acceptor. Clients may present a certificate from the same CA.
fn acceptor(identity: &Identity) -> SslAcceptor {
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    acceptor.set_certificate(&identity.certificate).unwrap();
    acceptor.set_private_key(&identity.key).unwrap();
    acceptor.set_cert_store(X509StoreBuilder::new().unwrap().build());
    acceptor.set_verify_callback(SslVerifyMode::PEER, |_, _| true);
    acceptor.build()
}

fn talk(
    mut stream: TcpStream,
    acceptor: Option<&SslAcceptor>,
    plugin: &str,
    more: &[&[u8]],
) -> std::io::Result<Received> {
    let tls = if acceptor.is_some() { TLS } else { 0 };
    send(&mut stream, 0, &greeting(CAPABILITIES | tls))?;
    let Some(acceptor) = acceptor else {
        let (number, _) = receive(&mut stream)?;
        return log_in(&mut stream, number, plugin, more);
    };
    let (_, request) = receive(&mut stream)?;
    assert_eq!(request.len(), 32, "a request for TLS");
    let mut stream: SslStream<TcpStream> = acceptor.accept(stream).map_err(std::io::Error::other)?;
    let (number, _) = receive(&mut stream)?;
    let mut received = log_in(&mut stream, number, plugin, more)?;
    received.is_encrypted = true;
    received.certificate = stream.ssl().peer_certificate().map(|certificate| {
        let name = certificate.subject_name().entries().next().unwrap();
        name.data().to_string().unwrap()
    });
    Ok(received)
}

fn greeting(capabilities: u32) -> Vec<u8> {
    let [low, high] = [capabilities & 0xffff, capabilities >> 16].map(|half| u16::try_from(half).unwrap());
    let mut greeting = b"\x0a8.0.40\0\x01\0\0\0abcdefgh\0".to_vec();
    greeting.extend(low.to_le_bytes());
    greeting.extend([45, 2, 0]);
    greeting.extend(high.to_le_bytes());
    greeting.extend([21, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
    greeting.extend(b"ijklmnopqrst\0mysql_native_password\0");
    greeting
}

fn log_in(
    stream: &mut (impl Read + Write),
    number: u8,
    plugin: &str,
    more: &[&[u8]],
) -> std::io::Result<Received> {
    let switch = [b"\xfe", plugin.as_bytes(), b"\0", SALT].concat();
    let mut received = Received::default();
    let mut number = number;
    for packet in std::iter::once(&switch[..]).chain(more.iter().copied()) {
        send(stream, number + 1, packet)?;
        let (next, answer) = receive(stream)?;
        number = next;
        received.answers.push(answer);
    }
    send(stream, number + 1, b"\xff\x15\x04#28000no")?;
    Ok(received)
}

fn send(stream: &mut impl Write, number: u8, packet: &[u8]) -> std::io::Result<()> {
    let [first, second, third, _] = u32::try_from(packet.len()).unwrap().to_le_bytes();
    stream.write_all(&[&[first, second, third, number], packet].concat())
}

fn receive(stream: &mut impl Read) -> std::io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 4];
    stream.read_exact(&mut header)?;
    let [first, second, third, number] = header;
    let length = u32::from_le_bytes([first, second, third, 0]);
    let mut packet = vec![0; usize::try_from(length).unwrap()];
    stream.read_exact(&mut packet)?;
    Ok((number, packet))
}
