//! Tests for a registry behind HTTP redirects.

use std::sync::OnceLock;

use towpath_connect::ErrorKind;

use crate::harness::{kind_and_message, record, serde, writer};
use crate::mock;
use crate::mocked::STRATEGY;

const LOGIN: [(&str, &str); 3] = [
    STRATEGY,
    ("basic.auth.credentials.source", "USER_INFO"),
    ("basic.auth.user.info", "alice:secret"),
];

#[tokio::test]
async fn a_redirected_request_keeps_its_method_body_and_login() {
    let mock = mock::start(|line| match line {
        "POST /moved" => (200, r#"{"id":7}"#),
        _ => (301, "/moved"),
    });
    let known = writer(&mut serde(&mock.url, &LOGIN), "t", &record("A", &[])).await;
    assert_eq!(known.unwrap().id, 7);
    let repeated = mock.requests()[1].to_string();
    assert!(
        repeated.contains("authorization: Basic YWxpY2U6c2VjcmV0"),
        "{repeated}"
    );
    assert!(repeated.contains(r#"{"schema":"#), "{repeated}");
}

#[tokio::test]
async fn redirect_to_another_server_is_followed_only_without_credentials() {
    static TARGET: OnceLock<String> = OnceLock::new();
    let target = mock::start(|_| (200, r#"{"id":7}"#));
    TARGET.set(target.url.clone()).unwrap();
    let mock = mock::start(|_| (301, TARGET.get().unwrap()));
    let schema = record("A", &[]);

    let (kind, message) = kind_and_message(writer(&mut serde(&mock.url, &LOGIN), "t", &schema).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(message.contains(&target.url), "{message}");
    assert!(target.take_requests().is_empty());

    let known = writer(&mut serde(&mock.url, &[STRATEGY]), "t", &schema).await;
    assert_eq!(known.unwrap().id, 7);
}

#[tokio::test]
async fn a_redirect_loop_fails_the_task() {
    let mock = mock::start(|_| (302, "/again"));
    let (kind, message) =
        kind_and_message(writer(&mut serde(&mock.url, &[STRATEGY]), "t", &record("A", &[])).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(message.contains("redirects more than"), "{message}");
}
