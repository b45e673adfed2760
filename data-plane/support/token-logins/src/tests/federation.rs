//! Google's federated and impersonated credentials. The expected requests are those of google-auth 2.63.7 for Python,
//! except that google-auth asks for the scope `iam` before an impersonation.

use super::*;

const GOOGLE: Pairs<'_> = &[(HANDLER, "GcpLoginCallbackHandler")];
const VARIABLES: Pairs<'_> = &[
    ("GOOGLE_APPLICATION_CREDENTIALS", "{home}/google.json"),
    ("AWS_ACCESS_KEY_ID", "MADEUP"),
    ("AWS_SECRET_ACCESS_KEY", "s"),
    ("AWS_REGION", "us-west-2"),
];
const ACCOUNT: &str = "/v1/projects/-/serviceAccounts/connect@example.com:generateAccessToken";

/// Starts a mock of Google's services, with `file` as the credentials. All endpoints return the same response.
fn google(file: &Json) -> Mock {
    let mock = Mock::start();
    let response = json!({
        "access_token": "first", "expires_in": 3600, "accessToken": "second", "expireTime": "2100-01-01T00:00:00Z", "id": "hush",
    });
    mock.respond(200, &response.to_string());
    mock.write("google.json", &file.to_string());
    mock.write("subject", "hush\n");
    mock
}

fn external(source: Json) -> Json {
    json!({
        "type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": "http://{mock}/sts",
        "credential_source": source, "service_account_impersonation_url": format!("http://{{mock}}{ACCOUNT}"),
        "service_account_impersonation": {"token_lifetime_seconds": 600},
    })
}

fn exchange(subject: &str) -> String {
    format!(
        "/sts||grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Atoken-exchange&audience=pool\
         &scope=https%3A%2F%2Fwww.googleapis.com%2Fauth%2Fcloud-platform\
         &requested_token_type=urn%3Aietf%3Aparams%3Aoauth%3Atoken-type%3Aaccess_token&subject_token={subject}&subject_token_type=jwt"
    )
}

fn impersonation(delegates: Json, lifetime: &str) -> String {
    let scope = ["https://www.googleapis.com/auth/cloud-platform"];
    format!(
        "{ACCOUNT}|Bearer first|{}",
        json!({"delegates": delegates, "scope": scope, "lifetime": lifetime})
    )
}

/// Checks that the token is the impersonated account's, and returns the requests.
async fn log_in(mock: &Mock) -> Vec<String> {
    let token = mock.fetch("", GOOGLE, VARIABLES).await.unwrap();
    assert_eq!(
        jwt::claims(token.value.expose()).unwrap()["sub"],
        "connect@example.com"
    );
    assert!(token.value.expose().ends_with(&jwt::encode("second")));
    assert_eq!(token.expires_at_ms, 4_102_444_800_000);
    mock.take_requests()
}

#[tokio::test]
async fn federated_login_reads_the_current_subject_token_from_a_file_or_url() {
    let mock = google(&external(json!({"file": "{home}/subject"})));
    assert_eq!(
        log_in(&mock).await,
        [exchange("hush"), impersonation(Json::Null, "600s")]
    );
    mock.write("subject", "rotated");
    assert_eq!(log_in(&mock).await[0], exchange("rotated"));

    let format = json!({"type": "json", "subject_token_field_name": "id"});
    let mock = google(&external(
        json!({"url": "http://{mock}/id", "headers": {"Authorization": "local"}, "format": format}),
    ));
    assert_eq!(
        log_in(&mock).await[..2],
        ["/id|local|".to_owned(), exchange("hush")]
    );
}

#[tokio::test]
async fn federated_login_from_aws_sends_a_signed_request() {
    let url = "https://sts.{region}.invalid?Action=GetCallerIdentity&Version=2011-06-15";
    let mock = google(&external(
        json!({"environment_id": "aws1", "regional_cred_verification_url": url}),
    ));
    let unescape = |text: &str| {
        percent_encoding::percent_decode_str(text)
            .decode_utf8_lossy()
            .into_owned()
    };
    let request = unescape(&unescape(&log_in(&mock).await[0]));
    for part in [
        r#"{"key":"Authorization","value":"AWS4-HMAC-SHA256 Credential=MADEUP/"#,
        "/us-west-2/sts/aws4_request, SignedHeaders=host;x-amz-date, ",
        r#"{"key":"x-goog-cloud-target-resource","value":"pool"}"#,
        r#""method":"POST","url":"https://sts.us-west-2.invalid?Action=GetCallerIdentity&Version=2011-06-15""#,
    ] {
        assert!(request.contains(part), "{request}");
    }
}

#[tokio::test]
async fn impersonated_login_uses_its_source_credentials() {
    let user = json!({
        "type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r", "token_uri": "http://{mock}/token",
    });
    let mock = google(&json!({
        "type": "impersonated_service_account", "source_credentials": user, "delegates": ["d"],
        "service_account_impersonation_url": format!("http://{{mock}}{ACCOUNT}"),
    }));
    assert_eq!(log_in(&mock).await[1], impersonation(json!(["d"]), "3600s"));
}

#[tokio::test]
async fn federated_login_errors_name_the_step_without_secrets() {
    let denier = Server::start(|_| reply(403, r#"{"error": "invalid_grant", "error_description": "hush"}"#));
    let denied = json!(format!("{}{ACCOUNT}", denier.url));
    for (field, value, expected, is_transient) in [
        (
            "token_url",
            denied.clone(),
            "(invalid_grant); check its expiry",
            false,
        ),
        (
            "service_account_impersonation_url",
            denied,
            "cannot impersonate \"connect@example.com\"",
            false,
        ),
        (
            "service_account_impersonation_url",
            Json::Null,
            "set `GOOGLE_MANAGED_KAFKA_AUTH_PRINCIPAL`",
            false,
        ),
        (
            "credential_source",
            json!({"file": "{home}/missing"}),
            "cannot read",
            true,
        ),
    ] {
        let mut file = external(json!({"file": "{home}/subject"}));
        file[field] = value;
        let error = google(&file).fetch("", GOOGLE, VARIABLES).await.unwrap_err();
        assert!(
            error.message.contains(expected) && !error.message.contains("hush"),
            "{error}"
        );
        assert_eq!(error.is_transient, is_transient, "{error}");
    }

    let mock = google(&external(json!({"executable": {"command": "true"}})));
    assert!(
        mock.read("", GOOGLE, VARIABLES)
            .unwrap_err()
            .reason()
            .contains("executables")
    );
}
