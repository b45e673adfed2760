//! A connector's AWS identity, and its RDS tokens.

use std::time::Duration;

use super::*;
use crate::aws::{Credential, Identity, Settings, Timestamp, rds_token};

const HOST: &str = "shop.abc.eu-west-1.rds.amazonaws.com";

/// The expected tokens are those of `generate_db_auth_token` in botocore 1.43.11.
#[test]
fn rds_token_equals_that_of_botocore() {
    let common = "X-Amz-Algorithm=AWS4-HMAC-SHA256\
        &X-Amz-Credential=MADEUPFORTHISTEST%2F20261226%2Feu-west-1%2Frds-db%2Faws4_request\
        &X-Amz-Date=20261226T184603Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host";
    let now: Timestamp = "2026-12-26T18:46:03Z".parse().unwrap();
    let mut credential = Credential {
        access_key_id: "MADEUPFORTHISTEST".to_owned(),
        secret_access_key: "made-up-secret".to_owned(),
        ..Credential::default()
    };

    assert_eq!(
        rds_token(&credential, "eu-west-1", now, &format!("{HOST}:5432"), "cdc"),
        format!(
            "{HOST}:5432/?Action=connect&DBUser=cdc&{common}\
             &X-Amz-Signature=0d5a77fb82c9a8de8042e618946a3430181258ffd55ec8ddb425b2453d6968c2"
        )
    );

    credential.session_token = Some("made/up+session=token".to_owned());
    assert_eq!(
        rds_token(
            &credential,
            "eu-west-1",
            now,
            "Shop.example.com:3306",
            "jörg a+b@c"
        ),
        format!(
            "Shop.example.com:3306/?Action=connect&DBUser=j%C3%B6rg%20a%2Bb%40c&{common}\
             &X-Amz-Security-Token=made%2Fup%2Bsession%3Dtoken\
             &X-Amz-Signature=0055a69c1571ca2af0fb521095939e3f0eddb3f1f2d26ea7b9f4703908606190"
        )
    );
}

fn session(token: &str, seconds: u64) -> String {
    format!(
        "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>MADEUPFORTHISTEST</AccessKeyId>\
         <SecretAccessKey>s</SecretAccessKey><SessionToken>{token}</SessionToken><Expiration>{}</Expiration>\
         </Credentials></AssumeRoleResult></AssumeRoleResponse>",
        (Timestamp::now() + Duration::from_secs(seconds)).format_rfc3339_zulu()
    )
}

#[tokio::test]
async fn assumed_role_is_renewed_before_expiry_and_never_replaced_by_the_workers_identity() {
    let mock = Mock::start();
    let worker = mock.environment(&[("AWS_ACCESS_KEY_ID", "WORKER"), ("AWS_SECRET_ACCESS_KEY", "s")]);
    let settings = Settings {
        role_arn: Some("arn:aws:iam::123456789012:role/cdc".to_owned()),
        ..Settings::default()
    };
    let identity = Identity::with_environment(settings, HOST, worker).unwrap();

    for (status, code, is_transient) in [(403, "AccessDenied", false), (400, "Throttling", true)] {
        mock.respond(status, &format!("<Code>{code}</Code>"));
        let error = identity.credential().await.unwrap_err();
        assert!(error.to_string().contains(code), "{error}");
        assert_eq!(error.is_transient, is_transient);
    }

    for (status, body, expected) in [
        (200, session("expiring", 30), "expiring"),
        (503, String::new(), "expiring"),
        (200, session("renewed", 3600), "renewed"),
        (200, session("needless", 3600), "renewed"),
    ] {
        mock.respond(status, &body);
        assert_eq!(
            identity.credential().await.unwrap().session_token.unwrap(),
            expected
        );
    }
    assert!(mock.take_requests()[0].contains("/eu-west-1/sts/"));
}

#[tokio::test]
async fn missing_aws_credentials_and_region_are_reported_with_the_fix() {
    let mock = Mock::start();
    let identity = Identity::with_environment(Settings::default(), "db", mock.environment(&[])).unwrap();
    let error = identity.credential().await.unwrap_err();
    assert!(
        error.to_string().contains("give the worker an IAM role"),
        "{error}"
    );
    let error = identity.region().await.unwrap_err();
    assert!(error.to_string().contains("`AWS_REGION`"), "{error}");
}
