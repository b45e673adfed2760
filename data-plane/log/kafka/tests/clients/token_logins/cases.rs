//! The logins that are tested. In all texts, `{issuer}` stands for the mock's `host:port`, `{home}` for the login's
//! folder, and `{keys}` for the folder with the broker's certificates.

use super::issuer::Behavior;

type Pairs = &'static [(&'static str, &'static str)];

#[derive(Clone, Copy, Default)]
pub(super) struct Case {
    pub(super) name: &'static str,
    /// The options of the login module.
    pub(super) options: &'static str,
    pub(super) settings: Pairs,
    pub(super) variables: Pairs,
    /// The files in `{home}`.
    pub(super) files: Pairs,
    pub(super) issuer: Behavior,
}

const HANDLER: &str = "sasl.login.callback.handler.class";
pub(super) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const KAFKA: (&str, &str) = (
    HANDLER,
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
);
const MSK_IAM: Pairs = &[
    ("sasl.mechanism", "AWS_MSK_IAM"),
    (
        "sasl.client.callback.handler.class",
        "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
    ),
];
/// `id:secret` in Base64.
const BASIC: &str = "Basic aWQ6c2VjcmV0";

fn expecting(expects: &'static [&'static str]) -> Behavior {
    Behavior {
        expects,
        subject: "connect@example.com",
        ..Behavior::default()
    }
}

pub(super) fn all() -> Vec<Case> {
    [msk(), google(), oauth()].concat()
}

fn msk() -> Vec<Case> {
    vec![
        Case {
            name: "msk-role",
            options: r#"awsRoleArn="arn:aws:iam::123456789012:role/connect" awsStsRegion="eu-west-1" awsRoleExternalId="tenant7""#,
            settings: MSK_IAM,
            variables: &[
                ("AWS_ACCESS_KEY_ID", "FROMVARIABLE"),
                ("AWS_SECRET_ACCESS_KEY", "s"),
            ],
            issuer: expecting(&[
                "FROMVARIABLE",
                "/eu-west-1/sts/",
                "ExternalId=tenant7",
                "aws-msk-iam-auth",
            ]),
            ..Case::default()
        },
        Case {
            name: "msk-profile",
            options: r#"awsProfileName="connect""#,
            settings: MSK_IAM,
            files: &[
                (
                    ".aws/config",
                    "[profile connect]\nrole_arn=arn:aws:iam::123456789012:role/connect\nsource_profile=base\n",
                ),
                (
                    ".aws/credentials",
                    "[base]\naws_access_key_id=FROMPROFILE\naws_secret_access_key=s\n",
                ),
            ],
            issuer: expecting(&["FROMPROFILE"]),
            ..Case::default()
        },
        Case {
            name: "msk-web-identity",
            settings: &[(
                HANDLER,
                "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
            )],
            variables: &[
                ("AWS_WEB_IDENTITY_TOKEN_FILE", "{home}/pod"),
                ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/pod"),
            ],
            files: &[("pod", "token-of-the-pod")],
            issuer: expecting(&["WebIdentityToken=token-of-the-pod"]),
            ..Case::default()
        },
    ]
}

fn google() -> Vec<Case> {
    let google = Case {
        settings: &[(
            HANDLER,
            "com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler",
        )],
        ..Case::default()
    };
    vec![
        Case {
            name: "google-service-account",
            variables: &[("GOOGLE_APPLICATION_CREDENTIALS", "{home}/key.json")],
            files: &[(
                "key.json",
                r#"{"type": "service_account", "client_email": "connect@example.com", "private_key": {rsa},
                    "token_uri": "http://{issuer}/token"}"#,
            )],
            issuer: expecting(&["jwt-bearer&assertion=ey"]),
            ..google
        },
        Case {
            name: "google-user",
            files: &[(
                ".config/gcloud/application_default_credentials.json",
                r#"{"type": "authorized_user", "client_id": "id", "client_secret": "secret", "refresh_token": "r",
                    "token_uri": "http://{issuer}/token"}"#,
            )],
            issuer: expecting(&[
                "grant_type=refresh_token&client_id=id&client_secret=secret&refresh_token=r",
            ]),
            ..google
        },
        Case {
            name: "google-metadata",
            issuer: expecting(&["metadata-flavor: Google", "/service-accounts/default/token"]),
            ..google
        },
    ]
}

fn oauth() -> Vec<Case> {
    vec![
        Case {
            name: "kafka-private-authority",
            options: r#"clientId="id" clientSecret="secret" scope="kafka" extension_pool="p" ssl.truststore.location="{keys}/ca.pem" ssl.truststore.type="PEM""#,
            settings: &[KAFKA, (URL, "https://{issuer}/token")],
            issuer: Behavior {
                subject: "pooled",
                uses_tls: true,
                ..expecting(&[BASIC, "grant_type=client_credentials&scope=kafka"])
            },
            ..Case::default()
        },
        Case {
            name: "kafka-outage",
            options: r#"clientId="id" clientSecret="secret""#,
            settings: &[KAFKA, (URL, "http://{issuer}/token")],
            issuer: Behavior {
                has_outage: true,
                ..expecting(&[BASIC])
            },
            ..Case::default()
        },
        Case {
            name: "kafka-jwt-bearer",
            settings: &[
                KAFKA,
                (URL, "http://{issuer}/token"),
                (
                    "sasl.oauthbearer.jwt.retriever.class",
                    "org.apache.kafka.common.security.oauthbearer.JwtBearerJwtRetriever",
                ),
                ("sasl.oauthbearer.assertion.algorithm", "ES256"),
                ("sasl.oauthbearer.assertion.private.key.file", "{keys}/client.key"),
            ],
            issuer: expecting(&["jwt-bearer&assertion=ey"]),
            ..Case::default()
        },
        Case {
            name: "kafka-file",
            settings: &[KAFKA, (URL, "file://{home}/token")],
            ..Case::default()
        },
        Case {
            name: "strimzi",
            options: r#"oauth.token.endpoint.uri="https://{issuer}/token" oauth.client.id="id" oauth.client.secret="secret" oauth.ssl.truststore.location="{keys}/ca.pem" oauth.ssl.truststore.type="PEM""#,
            settings: &[(
                HANDLER,
                "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler",
            )],
            issuer: Behavior {
                uses_tls: true,
                ..expecting(&[BASIC, "grant_type=client_credentials"])
            },
            ..Case::default()
        },
    ]
}
