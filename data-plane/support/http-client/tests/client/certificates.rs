//! Tests for verifying server certificates and for presenting a client certificate.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig};
use towpath_connector_kit::SettingError;
use towpath_http_client::Verification::{Full, Off, WithoutHostName};
use towpath_http_client::{FailureKind, Proxy, Tls, Verification, builder};
use towpath_testkit::http::{Mock, reply};

use crate::server::{Identity, authority, leaf};

const HOST: &str = "api.internal.test";

fn read_tls(settings: &[(&str, &str)], verification: Verification) -> Result<Tls, SettingError> {
    let get = |key: &str| Some(settings.iter().find(|(name, _)| *name == key)?.1);
    Tls::read("https.", get, verification)
}

async fn get(tls: &Tls, server: &Mock, host: &str) -> reqwest::Result<reqwest::Response> {
    let client = builder(tls, &Proxy::Direct)
        .unwrap()
        .resolve(HOST, server.address);
    let url = format!("https://{host}:{}", server.address.port());
    client.build().unwrap().get(url).send().await
}

/// Whether a client that trusts `trusted` accepts a server that presents `shown`. TLS 1.2 and 1.3 must agree.
async fn is_accepted(shown: &Identity, trusted: &Identity, verification: Verification) -> bool {
    let tls = read_tls(
        &[("https.ssl.truststore.certificates", &trusted.pem())],
        verification,
    )
    .unwrap();
    let mut outcomes = Vec::new();
    for version in [&TLS12, &TLS13] {
        let outcome = get(&tls, &shown.serve(version), HOST).await;
        if let Err(error) = &outcome {
            assert_eq!(
                FailureKind::from_error(error),
                FailureKind::Untrusted,
                "{error:?}"
            );
        }
        outcomes.push(outcome.is_ok());
    }
    assert_eq!(outcomes[0], outcomes[1]);
    outcomes[0]
}

/// A self-signed X.509 version 1 certificate for `HOST`, as `openssl x509 -req -signkey` creates before OpenSSL 3.2.
fn version_1() -> Identity {
    let pem = include_bytes!("version-1.pem");
    Identity {
        certificate: CertificateDer::from_pem_slice(pem).unwrap(),
        key: PrivateKeyDer::from_pem_slice(pem).unwrap(),
    }
}

#[tokio::test]
async fn a_self_signed_certificate_is_accepted_only_if_it_is_in_the_trust_store() {
    let generated =
        [authority("x", &[HOST]), leaf("x", &[HOST])].map(|params| Identity::self_signed(&params));
    let namesake = Identity::self_signed(&authority("x", &[HOST]));
    for own in generated.into_iter().chain([version_1()]) {
        assert!(is_accepted(&own, &own, Full).await);
        assert!(!is_accepted(&own, &namesake, Full).await);
        assert!(!is_accepted(&own, &namesake, WithoutHostName).await);
        assert!(is_accepted(&own, &namesake, Off).await);
    }
}

#[tokio::test]
async fn a_trusted_certificate_is_refused_if_the_server_lacks_its_key() {
    for own in [Identity::self_signed(&authority("x", &[HOST])), version_1()] {
        let copy = Identity {
            certificate: own.certificate.clone(),
            key: Identity::self_signed(&leaf("x", &[])).key,
        };
        assert!(!is_accepted(&copy, &own, Full).await);
    }
}

#[tokio::test]
async fn trusted_certificate_is_rejected_outside_its_validity_period() {
    for (from, until) in [(2000, 2001), (3000, 3001)] {
        let mut params = authority("x", &[HOST]);
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        let own = Identity::self_signed(&params);
        assert!(!is_accepted(&own, &own, Full).await);
    }
}

#[tokio::test]
async fn common_name_is_used_only_without_dns_subject_alternative_names() {
    for (common_name, alternatives, expected) in [
        ("x", &[HOST][..], true),
        ("API.internal.test", &[], true),
        ("*.internal.test", &[], true),
        (HOST, &["127.0.0.1"], true),
        (HOST, &["other.test"], false),
        ("other.test", &[], false),
        ("*.test", &[], false),
    ] {
        let own = Identity::self_signed(&authority(common_name, alternatives));
        let (ca, issued) = Identity::issued(&leaf(common_name, alternatives));
        for (shown, trusted) in [(&own, &own), (&issued, &ca)] {
            assert_eq!(
                is_accepted(shown, trusted, Full).await,
                expected,
                "{common_name} {alternatives:?}"
            );
            assert!(is_accepted(shown, trusted, WithoutHostName).await);
        }
    }
}

#[tokio::test]
async fn ip_address_must_match_a_subject_alternative_name() {
    for (alternatives, expected) in [(&["127.0.0.1"][..], true), (&[], false)] {
        let own = Identity::self_signed(&authority("127.0.0.1", alternatives));
        let tls = read_tls(&[("https.ssl.truststore.certificates", &own.pem())], Full).unwrap();
        assert_eq!(get(&tls, &own.serve(&TLS13), "127.0.0.1").await.is_ok(), expected);
    }
}

#[tokio::test]
async fn the_client_presents_its_certificate() {
    let (ca, client) = Identity::issued(&leaf("client", &[]));
    let mut roots = RootCertStore::empty();
    roots.add(ca.certificate).unwrap();
    let provider = Arc::new(towpath_tls_roots::crypto_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_cert_resolver(version_1().resolver());
    let server = Mock::with_tls(Some(config), |_| reply(200, ""));
    let with_key = |key| {
        let (key, chain) = (towpath_key_stores::key_to_pem(key), client.pem());
        read_tls(
            &[
                ("https.ssl.keystore.key", &key),
                ("https.ssl.keystore.certificate.chain", &chain),
            ],
            Off,
        )
    };

    get(&with_key(&client.key).unwrap(), &server, HOST).await.unwrap();
    let error = get(&read_tls(&[], Off).unwrap(), &server, HOST)
        .await
        .unwrap_err();
    assert_eq!(
        FailureKind::from_error(&error),
        FailureKind::HandshakeRejected,
        "{error:?}"
    );
    assert_eq!(with_key(&ca.key).unwrap_err().key, "https.ssl.keystore.key");
}
