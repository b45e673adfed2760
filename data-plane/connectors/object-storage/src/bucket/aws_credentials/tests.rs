//! The credential chain with a made-up environment and a mock in place of the network.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use reqsign_core::time::Timestamp;
use reqsign_core::{Error, HttpSend, StaticEnv};
use tokio::sync::Mutex;
use towpath_connect::ConfigMap;

use super::*;

/// A mock STS. The first session that it issues is about to expire.
#[derive(Clone, Debug, Default)]
struct Sts(Arc<Mutex<Vec<http::Request<Bytes>>>>);

impl HttpSend for Sts {
    async fn http_send(&self, request: http::Request<Bytes>) -> reqsign_core::Result<http::Response<Bytes>> {
        let mut requests = self.0.lock().await;
        requests.push(request);
        let number = requests.len();
        let end =
            reqsign_core::time::Timestamp::now() + Duration::from_secs(if number == 1 { 100 } else { 3600 });
        let answer = format!(
            "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>MADEUPFORTHISTEST</AccessKeyId>\
             <SecretAccessKey>s</SecretAccessKey><SessionToken>session-{number}</SessionToken>\
             <Expiration>{}</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>",
            end.format_rfc3339_zulu()
        );
        Ok(http::Response::new(answer.into()))
    }
}

#[tokio::test(start_paused = true)]
async fn role_is_assumed_with_profile_credentials_and_renewed_before_expiry() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    let profile = "[lake]\naws_access_key_id=FROMPROFILE\naws_secret_access_key=s\n";
    std::fs::write(home.path().join(".aws/credentials"), profile).unwrap();
    let environment = StaticEnv {
        home_dir: Some(home.path().to_owned()),
        envs: [("AWS_PROFILE".to_owned(), "lake".to_owned())].into(),
    };
    let sts = Sts::default();
    let context = towpath_aws_credentials::context(Context::new().with_env(environment), sts.clone());
    let config = ConfigMap::from_iter([
        ("aws.s3.bucket.name", "lake"),
        ("aws.sts.role.arn", "arn:aws:iam::123456789012:role/writer"),
        ("aws.sts.role.external.id", "tenant7"),
    ]);
    let credentials = Credentials::read(
        &Values::parse(Flavour::Aiven, &config).unwrap(),
        "eu-west-1",
        context,
    )
    .unwrap();

    for token in ["session-1", "session-2", "session-2"] {
        assert_eq!(
            credentials.get_credential().await.unwrap().token.as_deref(),
            Some(token)
        );
        tokio::time::advance(Duration::from_secs(300)).await;
    }
    let request = &sts.0.lock().await[0];
    assert!(
        request.headers()["authorization"]
            .to_str()
            .unwrap()
            .contains("FROMPROFILE")
    );
    assert!(format!("{request:?}").contains("ExternalId=tenant7"));
}

type Answer = dyn Fn(&http::Request<Bytes>) -> Option<String> + Send + Sync;

/// A mock HTTP client. If the closure returns `None`, the request hangs as if its packets were dropped.
struct Mock(Box<Answer>);

impl std::fmt::Debug for Mock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Mock")
    }
}

impl HttpSend for Mock {
    async fn http_send(&self, request: http::Request<Bytes>) -> reqsign_core::Result<http::Response<Bytes>> {
        if let Some(answer) = self.0(&request) {
            return Ok(http::Response::new(answer.into()));
        }
        tokio::time::sleep(Duration::from_secs(15)).await;
        Err(Error::unexpected("timed out"))
    }
}

fn mocked(keys: &[(&str, &str)], variables: &[(&str, &str)], answer: Box<Answer>) -> Credentials {
    let metadata = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1")];
    let variables = variables.iter().chain(&metadata);
    let environment = StaticEnv {
        home_dir: None,
        envs: variables
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
    };

    let context = towpath_aws_credentials::context(Context::new().with_env(environment), Mock(answer));

    let required = [
        ("s3.bucket.name", "lake"),
        ("format.class", "JsonFormat"),
        ("flush.size", "1"),
    ];
    let config: ConfigMap = keys.iter().chain(&required).copied().collect();
    Credentials::read(
        &Values::parse(Flavour::S3, &config).unwrap(),
        "eu-west-1",
        context,
    )
    .unwrap()
}

fn expiry(seconds: u64) -> String {
    (Timestamp::now() + Duration::from_secs(seconds)).format_rfc3339_zulu()
}

fn sts_answer(action: &str) -> String {
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>MADEUPFORTHISTEST</AccessKeyId>\
         <SecretAccessKey>s</SecretAccessKey><SessionToken>{action}</SessionToken>\
         <Expiration>{}</Expiration></Credentials></{action}Result></{action}Response>",
        expiry(3600)
    )
}

/// A mock metadata service that expects `token`, or supports only IMDSv1 if it is `None`. Its credentials expire soon.
fn instance(token: Option<&str>, request: &http::Request<Bytes>) -> Option<String> {
    if request.method() == http::Method::PUT {
        return token.map(str::to_owned);
    }
    let sent = request.headers().get("x-aws-ec2-metadata-token");
    assert_eq!(sent.map(|sent| sent.to_str().unwrap()), token);
    let credential = serde_json::json!({
        "Code": "Success", "AccessKeyId": "INSTANCE", "SecretAccessKey": "s", "Token": "t", "Expiration": expiry(200),
    });
    let is_list = request.uri().path().ends_with('/');
    Some(if is_list {
        "role".to_owned()
    } else {
        credential.to_string()
    })
}

#[tokio::test(start_paused = true)]
async fn credentials_lookup_falls_back_to_imds_v1_unless_it_is_disabled() {
    for (token, is_v1_disabled, is_found) in [
        (Some("v2"), "false", true),
        (None, "false", true),
        (None, "true", false),
    ] {
        let variables = [("AWS_EC2_METADATA_V1_DISABLED", is_v1_disabled)];
        let credentials = mocked(&[], &variables, Box::new(move |request| instance(token, request)));
        assert_eq!(credentials.get_credential().await.is_ok(), is_found);
    }
}

#[tokio::test(start_paused = true)]
async fn unexpired_credentials_are_kept_when_renewal_fails() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    // One lookup takes three requests.
    let answer = move |request: &http::Request<Bytes>| {
        (counter.fetch_add(1, Ordering::Relaxed) < 3).then(|| instance(Some("v2"), request))?
    };
    let credentials = mocked(&[], &[], Box::new(answer));
    credentials.get_credential().await.unwrap();
    tokio::time::advance(Duration::from_secs(15)).await;
    assert_eq!(credentials.get_credential().await.unwrap().key_id, "INSTANCE");
    assert!(requests.load(Ordering::Relaxed) > 3);
}

#[tokio::test]
async fn web_identity_takes_precedence_over_a_profile() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        "[default]\naws_access_key_id=FROMPROFILE\naws_secret_access_key=s\n",
    )
    .unwrap();
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "made-up").unwrap();
    let variables = [
        ("AWS_SHARED_CREDENTIALS_FILE", file.path().to_str().unwrap()),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
        ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/pod"),
    ];
    for (count, key) in [(1, "FROMPROFILE"), (3, "MADEUPFORTHISTEST")] {
        let answer = Box::new(|_: &http::Request<Bytes>| Some(sts_answer("AssumeRoleWithWebIdentity")));
        let credentials = mocked(&[], &variables[..count], answer);
        assert_eq!(credentials.get_credential().await.unwrap().key_id, key);
    }
}

#[tokio::test]
async fn a_role_is_assumed_in_the_configured_region() {
    let keys = [
        (ID, "a"),
        (SECRET, "s"),
        (
            "s3.credentials.provider.sts.role.arn",
            "arn:aws:iam::123456789012:role/writer",
        ),
        (STS_REGION, "ap-south-1"),
    ];

    let answer = |request: &http::Request<Bytes>| {
        assert_eq!(request.uri().host(), Some("sts.ap-south-1.amazonaws.com"));
        assert!(
            request.headers()["authorization"]
                .to_str()
                .unwrap()
                .contains("/ap-south-1/")
        );
        Some(sts_answer("AssumeRole"))
    };

    let credential = mocked(&keys, &[], Box::new(answer))
        .get_credential()
        .await
        .unwrap();
    assert_eq!(credential.token.as_deref(), Some("AssumeRole"));
}

#[tokio::test(start_paused = true)]
async fn instance_role_never_replaces_the_containers_role() {
    #[derive(Clone, Copy)]
    enum Endpoint {
        Up,
        Down,
        Broken,
    }

    let endpoint = Arc::new(std::sync::Mutex::new(Endpoint::Down));
    let state = Arc::clone(&endpoint);
    let answer = move |request: &http::Request<Bytes>| {
        if request.uri().path() != "/pod" {
            return instance(Some("v2"), request);
        }
        let credential = serde_json::json!({
            "AccessKeyId": "POD", "SecretAccessKey": "s", "Token": "t", "Expiration": expiry(240),
        });
        match *state.lock().unwrap() {
            Endpoint::Up => Some(credential.to_string()),
            Endpoint::Down => None,
            Endpoint::Broken => Some(String::new()),
        }
    };
    let variables = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1/pod")];
    let credentials = mocked(&[], &variables, Box::new(answer));
    assert!(credentials.get_credential().await.is_err());

    for next in [Endpoint::Up, Endpoint::Down, Endpoint::Broken, Endpoint::Up] {
        *endpoint.lock().unwrap() = next;
        assert_eq!(credentials.get_credential().await.unwrap().key_id, "POD");
        tokio::time::advance(Duration::from_secs(20)).await;
    }
}
