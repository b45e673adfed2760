//! A mock of the services that issue tokens: an OAuth endpoint, Google's metadata server and AWS STS.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::json;
use towpath_testkit::http::{Mock, Response, reply, tls_from_pem};

pub(super) const LIFETIME: Duration = Duration::from_secs(10);

/// What an issuer expects and does.
#[derive(Clone, Copy, Default)]
pub(super) struct Behavior {
    /// Texts that a token request must contain. Other requests get status 401.
    pub(super) expects: &'static [&'static str],
    pub(super) subject: &'static str,
    pub(super) uses_tls: bool,
    /// Whether it responds with status 503 after its first token, until a second after that token has expired.
    pub(super) has_outage: bool,
}

pub(super) struct Issuer {
    pub(super) server: Mock,
    issued: Arc<Mutex<Vec<Instant>>>,
}

fn expiry() -> i64 {
    towpath_clock::unix_ms(towpath_clock::now() + LIFETIME) / 1000
}

/// Returns a token that the broker accepts.
pub(super) fn jwt(subject: &str) -> String {
    let claims = json!({"sub": subject, "email": subject, "exp": expiry()});
    let parts = [json!({"alg": "HS256"}), claims];
    let content = parts
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, b"towpath-test"),
        content.as_bytes(),
    );
    format!("{content}.{}", URL_SAFE_NO_PAD.encode(signature))
}

impl Issuer {
    /// `keys` is the folder with the server's certificate.
    pub(super) fn start(behavior: Behavior, keys: &Path) -> Self {
        let tls = behavior.uses_tls.then(|| tls_from_pem(&keys.join("server.pem")));
        let issued = Arc::<Mutex<Vec<Instant>>>::default();
        let log = Arc::clone(&issued);
        let server = Mock::with_tls(tls, move |request| {
            behavior.respond(&request.to_string(), &mut log.lock().unwrap())
        });
        Self { server, issued }
    }

    pub(super) fn token_count(&self) -> usize {
        self.issued.lock().unwrap().len()
    }
}

impl Behavior {
    fn respond(self, request: &str, issued: &mut Vec<Instant>) -> Response {
        if request.contains("/default/email") {
            return reply(200, self.subject);
        }
        if !self.expects.iter().all(|text| request.contains(text)) {
            return reply(
                401,
                json!({"error": "invalid_client", "echo": request}).to_string(),
            );
        }
        let is_down = |first: &Instant| first.elapsed() < LIFETIME + Duration::from_secs(1);
        if self.has_outage && issued.first().is_some_and(is_down) {
            return reply(503, "");
        }
        issued.push(Instant::now());
        let actions = ["AssumeRoleWithWebIdentity", "AssumeRole"];
        if let Some(action) = actions.into_iter().find(|action| request.contains(action)) {
            return reply(200, sts_session(action));
        }
        let token = jwt(self.subject);
        let response = json!({"access_token": token, "id_token": token, "expires_in": LIFETIME.as_secs()});
        reply(200, response.to_string())
    }
}

fn sts_session(action: &str) -> String {
    let expiry = expiry();
    let time = chrono::DateTime::from_timestamp(expiry, 0).unwrap().to_rfc3339();
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>MADEUPFORTHISTEST</AccessKeyId>\
         <SecretAccessKey>secret-of-MADEUPFORTHISTEST</SecretAccessKey><SessionToken>until/{expiry}</SessionToken>\
         <Expiration>{time}</Expiration></Credentials></{action}Result></{action}Response>"
    )
}
