//! The logins of Amazon MSK and Google.

use reqsign_aws_v4::Credential;
use reqsign_core::time::Timestamp;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};

use super::*;

const IAM: Pairs<'_> = &[
    ("sasl.mechanism", AWS_MSK_IAM),
    (
        "bootstrap.servers",
        "b-1.orders.abc123.c2.kafka.eu-central-1.amazonaws.com:9098",
    ),
];
const AWS: Pairs<'_> = &[
    ("AWS_ACCESS_KEY_ID", "FROMVARIABLE"),
    ("AWS_SECRET_ACCESS_KEY", "s"),
    ("AWS_REGION", "us-west-2"),
];
const ROLE: &str = "awsRoleArn='arn:aws:iam::123456789012:role/connect'";
const SESSION: &str = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>MADEUPFORTHISTEST</AccessKeyId>\
     <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
     </Credentials></AssumeRoleResult></AssumeRoleResponse>";
const GOOGLE: Pairs<'_> = &[(
    HANDLER,
    "com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler",
)];
const GOOGLE_FILE: (&str, &str) = ("GOOGLE_APPLICATION_CREDENTIALS", "{home}/google.json");

fn url(token: &Token) -> String {
    String::from_utf8(decode(token.value.expose())).unwrap()
}

/// The expected URLs are the decoded tokens of `IAMOAuthBearerLoginCallbackHandler` in
/// `software.amazon.msk:aws-msk-iam-auth:2.3.2`. Only the value of `User-Agent`, which is not signed, is replaced.
#[test]
fn the_msk_token_equals_that_of_the_java_library() {
    let cases = [
        (
            None,
            "2026-12-26T18:46:03Z",
            "https://kafka.eu-west-1.amazonaws.com?Action=kafka-cluster%3AConnect\
             &X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Date=20261226T184603Z&X-Amz-SignedHeaders=host&X-Amz-Expires=900\
             &X-Amz-Credential=MADEUPFORTHISTEST%2F20261226%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
             &X-Amz-Signature=4204f4105df6c96a1a7b6cd9ba5fbbacd158fc162c2873bb465cdbea5554de89",
        ),
        (
            Some("made/up+session=token"),
            "2026-12-26T18:46:04Z",
            "https://kafka.eu-west-1.amazonaws.com?Action=kafka-cluster%3AConnect\
             &X-Amz-Security-Token=made%2Fup%2Bsession%3Dtoken\
             &X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Date=20261226T184604Z&X-Amz-SignedHeaders=host&X-Amz-Expires=900\
             &X-Amz-Credential=MADEUPFORTHISTEST%2F20261226%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
             &X-Amz-Signature=c53ada5c136e715e7ab67dec244dcb7899db019a6e8d1f3872f3b29ee7b336ad",
        ),
    ];
    for (session_token, time, expected) in cases {
        let credential = Credential {
            access_key_id: "MADEUPFORTHISTEST".to_owned(),
            secret_access_key: "made-up-secret".to_owned(),
            session_token: session_token.map(str::to_owned),
            expires_in: None,
        };

        let now: Timestamp = time.parse().unwrap();
        let token = msk::token(&credential, "eu-west-1", now);
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(url(&token), format!("{expected}&User-Agent=towpath%2F{version}"));
        assert_eq!(token.expires_at_ms, (now.as_second() + 900) * 1000);
    }
}

#[test]
fn aws_region_is_parsed_from_the_broker_host_name() {
    for (servers, region) in [
        (
            "boot-x.c1.kafka-serverless.ap-southeast-2.amazonaws.com:9098",
            Some("ap-southeast-2"),
        ),
        (
            "b-1.us-east-1-copy.x.c2.kafka.us-gov-west-1.amazonaws.com:9098",
            Some("us-gov-west-1"),
        ),
        ("kafka:9098, msk-eu-north-1.example.com:9098", Some("eu-north-1")),
        ("my-kafka-1.example.com:9098", None),
    ] {
        assert_eq!(msk::region_in(servers).as_deref(), region);
    }
}

#[tokio::test]
async fn only_the_iam_mechanism_prefers_the_brokers_region() {
    let mock = Mock::start();
    let handler = [(HANDLER, "a.IAMOAuthBearerLoginCallbackHandler"), IAM[1]];
    for (settings, variables, region) in [
        (IAM, AWS, "eu-central-1"),
        (&handler, AWS, "us-west-2"),
        (&handler, &AWS[..2], "eu-central-1"),
    ] {
        let url = url(&mock.fetch("", settings, variables).await.unwrap());
        assert!(url.contains(&format!("%2F{region}%2F")), "{url}");
    }
    let error = mock.fetch("", &IAM[..1], &AWS[..2]).await.unwrap_err();
    assert!(error.to_string().contains("`AWS_REGION`"), "{error}");
    let error = mock.fetch("", IAM, &[]).await.unwrap_err();
    assert!(
        error.to_string().contains("no AWS credentials") && !error.is_transient,
        "{error}"
    );
    assert_eq!(mock.take_requests(), [""; 0]);
}

#[tokio::test]
async fn aws_role_is_assumed_with_the_access_key_from_jaas_options() {
    let mock = Mock::start();
    mock.respond(200, SESSION);
    let options =
        format!("{ROLE} awsRoleAccessKeyId=FROMOPTION awsRoleSecretAccessKey=s awsRoleSessionName=worker");
    assert!(url(&mock.fetch(&options, IAM, AWS).await.unwrap()).contains("MADEUPFORTHISTEST"));
    let request = &mock.take_requests()[0];
    for part in ["FROMOPTION", "/us-east-1/sts/", "RoleSessionName=worker"] {
        assert!(request.contains(part), "{request}");
    }
}

#[tokio::test]
async fn default_credentials_are_used_only_if_a_denied_role_was_never_assumed() {
    let mock = Mock::start();
    let login = mock.read(ROLE, IAM, AWS).unwrap().0;
    let environment = mock.environment(AWS);

    let denied = (
        403,
        "<Error><Code>AccessDenied</Code><Message>hunter2</Message></Error>",
    );
    let histories = [
        [
            ((503, ""), "503"),
            (denied, "FROMVARIABLE"),
            ((200, SESSION), "FROMVARIABLE"),
        ],
        [
            ((503, ""), "503"),
            ((200, SESSION), "MADEUPFORTHISTEST"),
            (denied, "(AccessDenied)"),
        ],
    ];

    for history in histories {
        let mut identity = msk::Identity::default();
        for ((status, body), expected) in history {
            mock.respond(status, body);
            let outcome = Box::pin(login.source.fetch(&environment, &mut identity)).await;
            let text = outcome.map_or_else(|error| error.to_string(), |token| url(&token));
            assert!(text.contains(expected) && !text.contains("hunter2"), "{text}");
        }
    }
}

#[tokio::test]
async fn google_service_account_login_yields_a_managed_kafka_token() {
    let mock = Mock::start();
    let key = include_str!("../../../key-stores/stores/client.key");
    let file = json!({
        "type": "service_account", "client_email": "connect@example.com", "private_key": key, "private_key_id": "k1",
        "token_uri": "http://{mock}/token",
    });
    mock.write("google.json", &file.to_string());

    let variables = [
        GOOGLE_FILE,
        ("GOOGLE_MANAGED_KAFKA_AUTH_PRINCIPAL", "other@example.com"),
    ];
    for (count, principal) in [(1, "connect@example.com"), (2, "other@example.com")] {
        let token = mock.fetch("", GOOGLE, &variables[..count]).await.unwrap();
        let parts: Vec<_> = token.value.expose().split('.').map(decode).collect();
        assert_eq!(parts[0], br#"{"typ":"JWT","alg":"GOOG_OAUTH2_TOKEN"}"#);
        assert_eq!(parts[2], b"opaque");
        let expiry = token.expires_at_ms / 1000;
        let claims = json!({"exp": expiry, "iat": expiry - 3600, "scope": "kafka", "sub": principal});
        assert_eq!(parts[1], claims.to_string().as_bytes());
    }

    let key = towpath_key_stores::private_key(key.as_bytes(), None).unwrap();
    let key = RsaKeyPair::from_pkcs8(key.secret_der()).unwrap();
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public().as_ref());
    let (header, claims) = verified(&mock.take_requests()[0], &public);
    assert_eq!(header["kid"], "k1");
    assert_eq!(claims["iss"], "connect@example.com");
    assert_eq!(claims["scope"], "https://www.googleapis.com/auth/cloud-platform");
}

#[test]
fn unsupported_google_credentials_are_named_in_the_error() {
    let mock = Mock::start();
    mock.write("google.json", r#"{"type": "gdch_service_account"}"#);
    for (variable, expected) in [
        (GOOGLE_FILE, "`gdch_service_account`"),
        (("NO_GCE_CHECK", "true"), "`NO_GCE_CHECK`"),
    ] {
        let error = mock.read("", GOOGLE, &[variable]).unwrap_err();
        assert!(
            error.key == HANDLER && error.reason().contains(expected),
            "{error:?}"
        );
    }
}
