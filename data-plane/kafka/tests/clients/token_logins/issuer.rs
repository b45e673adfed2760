//! A mock of the services that issue tokens: an OAuth endpoint, Google's metadata server and AWS STS.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use towpath_key_stores::{Passwords, identity};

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
    pub(super) port: u16,
    issued: Arc<Mutex<Vec<Instant>>>,
    _serving: JoinSet<()>,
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
    pub(super) async fn start(behavior: Behavior, keys: &Path) -> Self {
        let own = identity(
            &std::fs::read(keys.join("server.pem")).unwrap(),
            Passwords::default(),
        )
        .unwrap();
        let tls = rustls::ServerConfig::builder().with_no_client_auth();
        let tls = TlsAcceptor::from(Arc::new(tls.with_single_cert(own.chain, own.key).unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let issued = Arc::<Mutex<Vec<Instant>>>::default();
        let log = Arc::clone(&issued);
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let respond = |request: &str| behavior.respond(request, &mut log.lock().unwrap());
                if !behavior.uses_tls {
                    serve(stream, respond).await;
                } else if let Ok(stream) = tls.accept(stream).await {
                    serve(stream, respond).await;
                }
            }
        });
        Self {
            port,
            issued,
            _serving: serving,
        }
    }

    pub(super) fn token_count(&self) -> usize {
        self.issued.lock().unwrap().len()
    }
}

impl Behavior {
    fn respond(self, request: &str, issued: &mut Vec<Instant>) -> (u16, String) {
        if request.contains("/default/email") {
            return (200, self.subject.to_owned());
        }
        if !self.expects.iter().all(|text| request.contains(text)) {
            return (
                401,
                json!({"error": "invalid_client", "echo": request}).to_string(),
            );
        }
        let is_down = |first: &Instant| first.elapsed() < LIFETIME + Duration::from_secs(1);
        if self.has_outage && issued.first().is_some_and(is_down) {
            return (503, String::new());
        }
        issued.push(Instant::now());
        let actions = ["AssumeRoleWithWebIdentity", "AssumeRole"];
        if let Some(action) = actions.into_iter().find(|action| request.contains(action)) {
            return (200, sts_session(action));
        }
        let token = jwt(self.subject);
        let response = json!({"access_token": token, "id_token": token, "expires_in": LIFETIME.as_secs()});
        (200, response.to_string())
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

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, respond: impl FnOnce(&str) -> (u16, String)) {
    let mut stream = BufReader::new(stream);
    let mut request = String::new();
    while stream.read_line(&mut request).await.unwrap() > "\r\n".len() {}
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = (&mut stream).take(length.map_or(0, |length| length.parse().unwrap()));
    body.read_to_string(&mut request).await.unwrap();
    let (status, body) = respond(&request);
    let length = body.len();
    let response =
        format!("HTTP/1.1 {status} -\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}
