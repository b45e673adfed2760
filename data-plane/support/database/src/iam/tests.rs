//! Tests which properties enable IAM authentication, and what is signed. Only logins with their own key and region sign
//! tokens in these tests.

use super::*;

const ACCOUNT: Account<'_> = Account {
    hosts: &[("shop.abc.eu-west-1.rds.amazonaws.com", 5432)],
    user: Some("cdc"),
    has_password: false,
};

fn properties(query: &str) -> Properties {
    let mut properties = Properties::default();
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        properties.set(name, value);
    }
    properties
}

#[tokio::test]
async fn iam_spellings_of_the_java_drivers_select_the_endpoint_and_region() {
    let own = "shop.abc.eu-west-1.rds.amazonaws.com:5432/";
    let debezium = "connection.factory.class=io.debezium.connector.postgresql.connection.PostgresAwsIamConnectionFactory";
    for (query, endpoint, region) in [
        (debezium, own, "eu-west-1"),
        ("credentialType=AWS-IAM&region=us-east-2", own, "us-east-2"),
        ("wrapperPlugins=iam&iamRegion=us-east-2", own, "us-east-2"),
        (
            "wrapperplugins=IAM&iamHost=a.ap-south-1.example&iamDefaultPort=1",
            "a.ap-south-1.example:1/",
            "ap-south-1",
        ),
    ] {
        let mut properties = properties(&format!("{query}&accessKeyId=id&secretKey=hush"));
        let with_password = Account {
            has_password: true,
            ..ACCOUNT
        };
        assert!(IamLogin::take(&mut properties, with_password).unwrap().is_none());
        let login = IamLogin::take(&mut properties, ACCOUNT).unwrap().unwrap();
        let token = login.token().await.unwrap();
        assert!(token.expose().starts_with(endpoint), "{query}");
        assert!(token.expose().contains(&format!("%2F{region}%2F")), "{query}");
        assert_eq!(properties.unknown_names(&[]), [""; 0]);
        assert!(!format!("{login:?}").contains("hush"));
    }
}

#[test]
fn iam_errors_name_the_property() {
    for (name, value) in [
        ("wrapperPlugins", "failover, iam"),
        ("awsProfile", "other"),
        ("iamDefaultPort", "65536"),
        ("iamRegion", "example.com/"),
        ("accessKeyId", "id"),
    ] {
        let mut properties = properties(&format!("wrapperPlugins=iam&{name}={value}"));
        assert_eq!(
            IamLogin::take(&mut properties, ACCOUNT).unwrap_err().property,
            Some(name)
        );
    }
}

#[test]
fn iam_login_never_falls_back_to_plaintext() {
    for (mut mode, expected) in [
        (TlsMode::Off, None),
        (TlsMode::Prefer, Some(TlsMode::Require)),
        (TlsMode::VerifyHost, Some(TlsMode::VerifyHost)),
    ] {
        let mut properties = properties("wrapperPlugins=iam&user=cdc");
        let login = crate::debezium::iam_login(&mut properties, ACCOUNT.hosts, &mut mode, "sslmode");
        assert_eq!(login.ok().map(|_| mode), expected);
    }
}
