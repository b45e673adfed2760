//! Tests logins against a scripted server: plugins that the installed servers lack, and servers that misbehave.

use ring::pbkdf2::{self, PBKDF2_HMAC_SHA512};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use towpath_mysql_wire::{Connection, Error};

use crate::server::settings;

const GREETING: &[u8] = b"\x0A11.8.1-MariaDB\0\x01\0\0\x0012345678\0\xFE\xF7\x2D\x02\0\xFF\x81\x15\
    \0\0\0\0\0\0\0\0\0\0abcdefghijkl\0mysql_native_password\0";
/// It ends with a zero, which is not a terminator.
const NONCE: &[u8; 32] = b"0123456789abcdef0123456789abcde\0";
/// With 32 bytes, MariaDB's variant of Ed25519 equals the standard one.
const PASSWORD: &str = "a password of exactly 32 bytes..";

async fn send(socket: &mut TcpStream, sequence: u8, packet: &[u8]) {
    let header = [packet.len().try_into().unwrap(), 0, 0, sequence];
    socket.write_all(&[&header, packet].concat()).await.unwrap();
}

async fn receive(socket: &mut TcpStream, sequence: u8) -> Vec<u8> {
    let header = socket.read_u32_le().await.unwrap();
    assert_eq!(header >> 24, u32::from(sequence));
    let mut packet = vec![0; header as usize & 0xFF_FFFF];
    socket.read_exact(&mut packet).await.unwrap();
    packet
}

/// Runs a script as the server, and returns the client's error.
async fn login(overrides: &str, script: impl AsyncFnOnce(TcpStream)) -> Error {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = settings(
        listener.local_addr().unwrap().port(),
        &format!("password={PASSWORD}&{overrides}"),
    );
    let serve = async { script(listener.accept().await.unwrap().0).await };
    let error = tokio::join!(Box::pin(Connection::open(&settings)), serve)
        .0
        .unwrap_err();
    assert!(!format!("{error:?}").contains(PASSWORD));
    error
}

async fn switch(socket: &mut TcpStream, plugin: &str) {
    send(socket, 0, GREETING).await;
    receive(socket, 1).await;
    send(socket, 2, &[b"\xFE", plugin.as_bytes(), b"\0", NONCE].concat()).await;
}

/// Accepts a correct signature, and then rejects the first statement with error 1234.
async fn verify(mut socket: TcpStream, sequence: u8, seed: &[u8], message: &[u8], signature: &[u8]) {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).unwrap();
    let key = UnparsedPublicKey::new(&ED25519, pair.public_key());
    assert!(key.verify(message, signature).is_ok());
    send(&mut socket, sequence, b"\0\0\0\x02\0\0\0").await;
    receive(&mut socket, 0).await;
    send(&mut socket, 1, b"\xFF\xD2\x04#HY000enough").await;
}

#[tokio::test]
async fn ed25519_and_parsec_sign_the_nonce() {
    let error = login("", async |mut socket| {
        switch(&mut socket, "client_ed25519").await;
        let signature = receive(&mut socket, 3).await;
        verify(socket, 4, PASSWORD.as_bytes(), NONCE, &signature).await;
    });
    assert_eq!(error.await.code(), Some(1234));
    for marker in [&b"\x01"[..], b""] {
        let error = login("", async |mut socket| {
            switch(&mut socket, "parsec").await;
            assert!(receive(&mut socket, 3).await.is_empty());
            let (salt, mut seed) = ([7; 18], [0; 32]);
            send(&mut socket, 4, &[marker, b"P\0", &salt].concat()).await;
            let rounds = 1024.try_into().unwrap();
            pbkdf2::derive(PBKDF2_HMAC_SHA512, rounds, &salt, PASSWORD.as_bytes(), &mut seed);
            let answer = receive(&mut socket, 5).await;
            verify(socket, 6, &seed, &[NONCE, &answer[..32]].concat(), &answer[32..]).await;
        });
        assert_eq!(error.await.code(), Some(1234));
    }
}

#[tokio::test]
async fn the_password_is_not_sent_to_a_plugin_that_would_expose_it() {
    for (plugin, expected) in [
        ("mysql_clear_password", "only sent over TLS"),
        ("mysql_old_password", "not supported"),
        ("auth_gssapi_client", "not supported"),
    ] {
        let error = login("", async |mut socket| {
            switch(&mut socket, plugin).await;
            assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
        })
        .await;
        assert!(
            !error.is_transient() && error.to_string().contains(expected),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_malformed_rsa_key_is_an_error() {
    let error = login("allowPublicKeyRetrieval=true", async |mut socket| {
        switch(&mut socket, "sha256_password").await;
        assert_eq!(receive(&mut socket, 3).await, [1]);
        send(&mut socket, 4, b"\x01not a key").await;
    });
    assert!(error.await.to_string().contains("RSA key"));
}

#[tokio::test]
async fn wrong_port_and_busy_server_errors_are_classified() {
    let error = login("", async |mut socket| {
        socket.write_all(b"SSH-2.0-OpenSSH\r\n").await.unwrap();
    })
    .await;
    assert_eq!(
        (error.key(), error.is_transient()),
        (Some("database.port"), false)
    );

    let error = login("", async |mut socket| {
        send(&mut socket, 0, b"\xFF\x10\x04Too many connections").await;
    })
    .await;
    assert_eq!((error.code(), error.is_transient()), (Some(1040), true));

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for (address, overrides, expected) in [
        (
            silent.local_addr(),
            "connect.timeout.ms=50",
            "`connect.timeout.ms`",
        ),
        (closed.local_addr(), "", "refused"),
    ] {
        let error = Connection::open(&settings(address.unwrap().port(), overrides))
            .await
            .unwrap_err();
        assert!(
            error.is_transient() && error.to_string().contains(expected),
            "{error}"
        );
    }
}
