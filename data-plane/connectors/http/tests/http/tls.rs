//! The TLS keys of both classes, against a server with a self-signed certificate.

use std::sync::Arc;

use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use towpath_connect::error::Chain;
use towpath_testkit::conformance::{SinkRun, Violation};
use towpath_testkit::http::{Mock, reply, self_signed};

use crate::harness::{Server, aiven, confluent, failure, records, reported_offsets};

#[tokio::test]
async fn a_self_signed_certificate_needs_the_trust_store_and_the_right_host_name() {
    let (certificate, tls) = self_signed(None);
    let mock = Mock::with_tls(Some(tls), |_| reply(200, ""));
    let (port, server) = (mock.address.port(), Server { mock });
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, certificate).unwrap();
    let store = store.path().to_str().unwrap();
    for (plugin, url_key, prefix) in [
        (confluent(), "http.api.url", "https"),
        (aiven(), "http.url", "http"),
    ] {
        for (host, store, algorithm, is_accepted) in [
            ("localhost", store, "https", true),
            ("127.0.0.1", store, "", true),
            ("127.0.0.1", store, "https", false),
            ("localhost", "", "", false),
        ] {
            let url = format!("https://{host}:{port}");
            let store_key = format!("{prefix}.ssl.truststore.location");
            let algorithm_key = format!("{prefix}.ssl.endpoint.identification.algorithm");
            let keys = [
                (url_key, url.as_str()),
                (&store_key, store),
                (&algorithm_key, algorithm),
            ];
            let mut run = server
                .sink(
                    plugin,
                    &[&keys[..], &[("max.retries", "0")]].concat(),
                    &records(&["a"]),
                )
                .await;
            if is_accepted {
                run.flush().await.unwrap();
            } else {
                assert!(failure(&mut run).await.contains("could not deliver"));
            }
        }
    }
    assert_eq!(server.bodies(), ["a"; 4]);
}

/// What a TLS 1.3 server does with one connection.
#[derive(Clone, Copy)]
enum Step {
    /// Rejects the missing client certificate with an alert.
    Alert,
    /// Closes without an alert, which is what the client sees if its write fails before it reads the alert.
    Close,
    /// Expects the sink's probe, and responds with 404.
    AnswerProbe,
    /// Answers a record with 200.
    Accept,
}

/// Sends one record, with errors tolerated, to a server that handles its connections as `steps` says.
async fn send_to_script(steps: Vec<Step>, max_retries: &str) -> (SinkRun, JoinSet<()>) {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let acceptor = |verifier| {
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
        let config =
            rustls::ServerConfig::builder_with_provider(Arc::new(towpath_tls_roots::crypto_provider()))
                .with_protocol_versions(&[&rustls::version::TLS13])
                .unwrap()
                .with_client_cert_verifier(verifier)
                .with_single_cert(vec![own.cert.der().clone()], key.into());
        tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()))
    };
    let provider = Arc::new(towpath_tls_roots::crypto_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let demanding = acceptor(clients.build().unwrap());
    let lenient = acceptor(WebPkiClientVerifier::no_client_auth());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        for step in steps {
            let (stream, _) = listener.accept().await.unwrap();
            match step {
                Step::Alert => {
                    let (_, mut rejected) = demanding.accept(stream).into_fallible().await.unwrap_err();
                    rejected.read_to_end(&mut Vec::new()).await.ok();
                }
                Step::Close => {
                    lenient.accept(stream).await.unwrap().read_u8().await.unwrap();
                }
                Step::AnswerProbe | Step::Accept => {
                    let mut stream = lenient.accept(stream).await.unwrap();
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        head.push(stream.read_u8().await.unwrap());
                    }
                    let is_probe = matches!(step, Step::AnswerProbe);
                    assert_eq!(head.starts_with(b"OPTIONS / "), is_probe);
                    if !is_probe {
                        // Closing with an unread body would reset the connection.
                        stream.read_u8().await.unwrap();
                    }
                    let status = if is_probe { "404 Not Found" } else { "200 OK" };
                    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
                    stream.write_all(response.as_bytes()).await.unwrap();
                    stream.shutdown().await.unwrap();
                }
            }
        }
    });
    let keys = [
        ("http.url", url.as_str()),
        ("http.ssl.trust.all.certs", "true"),
        ("max.retries", max_retries),
        ("errors.tolerance", "all"),
        ("errors.log.enable", "true"),
    ];
    let server = Server::accepting();
    (server.sink(aiven(), &keys, &records(&["a"])).await, serving)
}

#[tokio::test]
async fn rejected_tls_1_3_client_certificate_fails_the_task_without_skipping() {
    for (steps, max_retries, reason) in [
        (vec![Step::Alert], "0", "rejected the TLS handshake"),
        (vec![Step::Close, Step::Alert], "0", "rejected the TLS handshake"),
        (
            vec![Step::Close, Step::Close],
            "0",
            "did not answer `OPTIONS /` either",
        ),
        (
            vec![Step::Alert, Step::Close, Step::AnswerProbe],
            "1",
            "did not answer:",
        ),
    ] {
        let (mut run, _serving) = send_to_script(steps, max_retries).await;
        let Err(Violation::Failed(error)) = run.flush().await else {
            panic!("the task did not fail with: {reason}");
        };
        let message = Chain(&error).to_string();
        assert!(
            message.contains("could not deliver") && message.contains(reason),
            "{message}"
        );
        assert!(reported_offsets(&run).is_empty());
    }
}

#[tokio::test]
async fn record_is_sent_again_if_a_healthy_server_drops_its_connection() {
    let (mut run, _serving) = send_to_script(vec![Step::Close, Step::AnswerProbe, Step::Accept], "0").await;
    run.flush().await.unwrap();
    assert!(reported_offsets(&run).is_empty());
}
