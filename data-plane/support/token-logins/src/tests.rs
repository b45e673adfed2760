//! Runs the logins against a local mock, with a made-up environment that points every cloud service at that mock.

mod cloud;
mod federation;
mod identity;
mod oauth;

use std::sync::Mutex;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use reqsign_core::StaticEnv;
use serde_json::{Value as Json, json};
use towpath_connect::SettingError;
use towpath_testkit::http::{Mock as Server, Request, Response, reply};

use super::*;

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// A server that records its requests. In all texts that it is given, `{mock}` stands for its `host:port`, and `{home}`
/// for its folder.
struct Mock {
    server: Server,
    home: tempfile::TempDir,
    response: Arc<Mutex<Response>>,
}

impl Mock {
    fn start() -> Self {
        let token = json!({"access_token": "opaque", "expires_in": 3600});
        let response = Arc::new(Mutex::new(reply(200, token.to_string())));
        let next = Arc::clone(&response);
        Self {
            server: Server::start(move |_| next.lock().unwrap().clone()),
            home: tempfile::tempdir().unwrap(),
            response,
        }
    }

    fn respond(&self, status: u16, body: &str) {
        *self.response.lock().unwrap() = reply(status, body);
    }

    /// Each request as `URI|Authorization header|body`.
    fn take_requests(&self) -> Vec<String> {
        let text = |request: &Request| {
            let authorization = request.header("authorization").unwrap_or_default();
            format!("{}|{authorization}|{}", request.uri, request.text())
        };
        self.server.take_requests().iter().map(text).collect()
    }

    fn fill(&self, text: &str) -> String {
        let home = self.home.path().to_str().unwrap();
        text.replace("{mock}", &self.server.address.to_string())
            .replace("{home}", home)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.home.path().join(name), self.fill(text)).unwrap();
    }

    fn environment(&self, variables: Pairs<'_>) -> Context {
        let base = [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://{mock}"),
            ("AWS_ENDPOINT_URL_STS", "http://{mock}"),
            ("GCE_METADATA_HOST", "{mock}"),
        ];
        let all = base.iter().chain(variables);
        Context::new().with_env(StaticEnv {
            home_dir: Some(self.home.path().to_owned()),
            envs: all
                .map(|(name, value)| ((*name).to_owned(), self.fill(value)))
                .collect(),
        })
    }

    /// Reads a login from the options of its login module and the other settings.
    fn read(
        &self,
        options: &str,
        settings: Pairs<'_>,
        variables: Pairs<'_>,
    ) -> Result<(TokenLogin, Vec<SettingError>), SettingError> {
        let is_iam = settings.contains(&("sasl.mechanism", AWS_MSK_IAM));
        let module = if is_iam {
            "IAMLoginModule"
        } else {
            "OAuthBearerLoginModule"
        };
        let jaas = Login::parse(&format!("{module} required {};", self.fill(options))).unwrap();
        let settings: Vec<_> = settings
            .iter()
            .map(|(key, value)| (*key, self.fill(value)))
            .collect();
        let get = |key: &str| Some(settings.iter().find(|(known, _)| *known == key)?.1.as_str());
        TokenLogin::from_options(Options::new(&get, &jaas, self.environment(variables)))
    }

    async fn fetch(
        &self,
        options: &str,
        settings: Pairs<'_>,
        variables: Pairs<'_>,
    ) -> Result<Token, LoginError> {
        let (login, warnings) = self.read(options, settings, variables).unwrap();
        assert_eq!(warnings, []);
        let login = TokenLogin::decode(&login.encode()).unwrap();
        let environment = self.environment(variables);
        let mut identity = msk::Identity::default();
        Box::pin(login.source.fetch(&environment, &mut identity)).await
    }
}

fn decode(part: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(part).unwrap()
}

/// Checks the signature of the assertion in a request, and returns its header and its claims.
fn verified(request: &str, key: &ring::signature::UnparsedPublicKey<&[u8]>) -> (Json, Json) {
    let assertion = request
        .split_once("assertion=")
        .unwrap()
        .1
        .split('&')
        .next()
        .unwrap();
    let (content, signature) = assertion.rsplit_once('.').unwrap();
    key.verify(content.as_bytes(), &decode(signature)).unwrap();
    let header = serde_json::from_slice(&decode(content.split_once('.').unwrap().0)).unwrap();
    (header, jwt::claims(assertion).unwrap())
}
