//! Tests for fetching, caching and refreshing OAuth tokens.

use std::time::Duration;

use reqwest::Client;
use towpath_http_client::Credentials;
use towpath_http_client::oauth::{Refresh, TokenError, TokenRequest, TokenSource};
use towpath_testkit::http::{Mock, reply};

fn start(status: u16, body: &str, refresh: Refresh) -> (Mock, TokenSource, Client) {
    let response = reply(status, body);
    let server = Mock::start(move |_| response.clone());
    let url = format!("http://{}/token", server.address).parse().unwrap();
    let request = TokenRequest::new(url, &Credentials::new("me", "pass"), Some("a b"));
    let client = towpath_testkit::http::client_builder()
        .no_proxy()
        .build()
        .unwrap();
    (
        server,
        TokenSource::new(TokenRequest { refresh, ..request }),
        client,
    )
}

async fn advance(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn concurrent_callers_share_a_token_until_it_is_invalidated() {
    let (server, source, client) = start(200, r#"{"access_token":"t0ken"}"#, Refresh::NearExpiry);
    let (first, second) = tokio::join!(source.token(&client), source.token(&client));
    assert_eq!(first.unwrap().header, "Bearer t0ken");
    assert_eq!(second.unwrap().value.expose(), "t0ken");
    advance(1_000_000).await;
    source.token(&client).await.unwrap();
    let [request] = server.requests().try_into().unwrap();
    assert_eq!(request.headers["authorization"], "Basic bWU6cGFzcw==");
    assert_eq!(request.body, "grant_type=client_credentials&scope=a+b");
    let shown = format!("{source:?}");
    assert!(!shown.contains("t0ken") && !shown.contains("bWU6"), "{shown}");

    source.invalidate().await;
    source.token(&client).await.unwrap();
    assert_eq!(server.requests().len(), 2);
}

#[tokio::test]
async fn a_token_is_refreshed_before_it_expires() {
    let ahead = Refresh::Ahead(Duration::from_secs(300));
    for (refresh, expires_in, used_for) in [
        (Refresh::NearExpiry, "1000", 900),
        (Refresh::NearExpiry, r#""1000""#, 900),
        (ahead, "1000", 700),
        (ahead, "300", 240),
        (ahead, "null", 48),
    ] {
        let body = format!(r#"{{"access_token":"t","expires_in":{expires_in}}}"#);
        let (server, source, client) = start(200, &body, refresh);
        for (seconds, fetches) in [(0, 1), (used_for - 20, 1), (20, 2)] {
            advance(seconds).await;
            source.token(&client).await.unwrap();
            assert_eq!(server.requests().len(), fetches, "{refresh:?} {expires_in}");
        }
    }
}

#[tokio::test]
async fn token_request_fails_on_http_401_or_an_unusable_response() {
    let (_server, source, client) = start(401, "no", Refresh::NearExpiry);
    let error = source.token(&client).await.unwrap_err();
    assert!(matches!(error, TokenError::Refused { status, body } if status == 401 && body == b"no"));
    for body in [
        "<html>",
        "[]",
        r#"{"access_token":1}"#,
        r#"{"access_token":"a\nb"}"#,
    ] {
        let (_server, source, client) = start(200, body, Refresh::NearExpiry);
        assert!(
            matches!(source.token(&client).await, Err(TokenError::NoToken)),
            "{body}"
        );
    }
}
