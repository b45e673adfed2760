//! The configuration keys of the Confluent and Aiven connector classes.

use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigDef, ConfigKey};
use towpath_connector_kit::ConnectorClass;
use towpath_connector_kit::key::{DefineAll, choice, flag, int, list, secret, text};

/// Which vendor's keys and defaults apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavour {
    Confluent,
    Aiven,
}

impl Flavour {
    /// Returns `confluent` or `aiven`, depending on the connector class.
    pub(crate) fn pick<T>(self, confluent: T, aiven: T) -> T {
        match self {
            Self::Confluent => confluent,
            Self::Aiven => aiven,
        }
    }

    pub(crate) fn url_key(self) -> &'static str {
        self.pick("http.api.url", "http.url")
    }

    pub(crate) fn tls_prefix(self) -> &'static str {
        self.pick("https.", "http.")
    }
}

impl ConnectorClass for Flavour {
    fn keys(self) -> ConfigDef {
        let url = ConfigKey::string(self.url_key()).high().doc(
            "The URL to send records to. Its path and query may contain the placeholders `${topic}`, \
             `${key}` and `${field.name}`.",
        );
        let own = match self {
            Self::Confluent => [
                confluent_requests(),
                confluent_login(),
                confluent_reports(),
                confluent_addresses(),
                confluent_aliases(),
            ]
            .concat(),
            Self::Aiven => [aiven_requests(), aiven_login()].concat(),
        };
        let groups = [vec![url], own, delivery(self), connection(self)];
        let def = ConfigDef::new()
            .define_all(groups.concat())
            .read_as_null(is_key_of_any_class);
        crate::unsupported::declare(def, self)
    }
}

/// Whether any class defines the key. The classes share the code that reads their settings.
fn is_key_of_any_class(key: &str) -> bool {
    let flavours = [Flavour::Confluent, Flavour::Aiven];
    flavours
        .into_iter()
        .any(|flavour| flavour.keys().key(key).is_some())
}

/// A [`choice`] whose values a UI suggests.
fn choice_with_suggestions(name: impl Into<String>, words: &'static [&'static str]) -> ConfigKey {
    choice(name, words).recommended(words.iter().map(|word| (*word).to_owned()).collect())
}

fn delivery(flavour: Flavour) -> Vec<ConfigKey> {
    vec![
        list("headers.from.record", "").doc("Record headers to send as HTTP headers."),
        choice_with_suggestions("decimal.format", &["BASE64", "NUMERIC"])
            .doc("How decimals are written in JSON."),
        int("batch.max.size", flavour.pick(1, 500))
            .valid(Validator::AtLeast(1))
            .doc("The maximum number of records per request."),
        text("batch.prefix", "").doc("The prefix added before the first record of a batch."),
        text("batch.suffix", flavour.pick("", "\n"))
            .doc("The suffix added after the last record of a batch."),
        text("batch.separator", flavour.pick(",", "\n")).doc("The separator between the records of a batch."),
        int("max.retries", flavour.pick(5, 1))
            .valid(Validator::AtLeast(0))
            .doc("The maximum number of retries for a failed request."),
        int("retry.backoff.ms", 3000)
            .valid(Validator::AtLeast(0))
            .doc("The backoff before a retry, in milliseconds."),
        text("retry.on.status.codes", "400-")
            .doc("The HTTP status codes or ranges to retry, such as `408,429,500-`."),
    ]
}

fn connection(flavour: Flavour) -> Vec<ConfigKey> {
    let tls = |name| format!("{}ssl.{name}", flavour.tls_prefix());
    vec![
        text("oauth2.client.id", "").doc("The OAuth2 client ID."),
        secret("oauth2.client.secret").doc("The OAuth2 client secret."),
        text("oauth2.client.scope", flavour.pick("any", "")).doc("The OAuth2 scope to request."),
        text("http.proxy.host", "").doc("The host of an HTTP proxy."),
        text("http.proxy.port", "").doc("The port of the proxy."),
        text("http.proxy.user", "").doc("The username for proxy authentication."),
        secret("http.proxy.password").doc("The password for proxy authentication."),
        text(tls("truststore.location"), "")
            .doc("The path of the trust store with the CA certificates: JKS, PKCS#12 or PEM."),
        secret(tls("truststore.password")).doc("The password of the trust store."),
        secret(tls("truststore.certificates")).doc("The trusted CA certificates, in PEM format."),
        text(tls("keystore.location"), "")
            .doc("The path of the key store with the client's private key and certificates."),
        secret(tls("keystore.password")).doc("The password of the key store."),
        secret(tls("keystore.key")).doc("The client's private key, in PEM format."),
        secret(tls("keystore.certificate.chain")).doc("The client's certificate chain, in PEM format."),
        secret(tls("key.password")).doc("The password of the client's private key."),
        choice_with_suggestions(tls("endpoint.identification.algorithm"), &["https", ""])
            .doc("Set to an empty string to disable verification of the server's host name."),
    ]
}

fn confluent_requests() -> Vec<ConfigKey> {
    vec![
        choice_with_suggestions("request.method", &["POST", "PUT", "PATCH"]).doc("The HTTP method."),
        text("headers", "").doc("The HTTP headers to add to every request, each as `Name: value`."),
        secret("sensitive.headers").doc("Like `headers`, but the value is masked like a password."),
        text("header.separator", "|").doc("The separator between HTTP headers."),
        choice_with_suggestions("request.body.format", &["string", "json"])
            .doc("The format of record values in the request body."),
        choice_with_suggestions("behavior.on.null.values", &["ignore", "delete", "log", "fail"])
            .doc("How to handle a tombstone (a record with a null value). `delete` sends a DELETE request."),
        choice_with_suggestions("behavior.on.error", &["fail", "ignore", "log"])
            .doc("Whether a record that cannot be delivered fails the task."),
        text("batch.key.pattern", "someKey").doc(
            "The pattern for a record's batch key, such as `${key}-${topic}`. Consecutive records are \
                 batched in one request only if their batch keys are equal.",
        ),
        flag("batch.json.as.array", true)
            .doc("Whether a batch with only one JSON record is also sent as an array."),
        choice_with_suggestions(
            "retry.backoff.policy",
            &["exponential_with_jitter", "constant_value"],
        )
        .doc("Whether the backoff increases with each retry or stays constant."),
        int("http.connect.timeout.ms", 30_000)
            .valid(Validator::AtLeast(1))
            .doc("The connection timeout, in milliseconds."),
        int("http.request.timeout.ms", 30_000)
            .valid(Validator::AtLeast(1))
            .doc("The request timeout, in milliseconds."),
        text("regex.patterns", "").doc(
            "Regular expressions whose matches are replaced in each record value. Applies to \
             `request.body.format=string`.",
        ),
        text("regex.replacements", "").doc(
            "One replacement for each of `regex.patterns`. It may contain `$1`, `${key}` and `${topic}`.",
        ),
        text("regex.separator", "~")
            .doc("The separator between the entries of `regex.patterns` and of `regex.replacements`."),
    ]
}

fn confluent_aliases() -> Vec<ConfigKey> {
    vec![
        choice_with_suggestions("json.decimal.format", &["BASE64", "NUMERIC"])
            .doc("How decimals are written in JSON; the same as `decimal.format`."),
        text("batch.seperator", ",")
            .low()
            .doc("A legacy spelling of `batch.separator`."),
    ]
}

fn confluent_addresses() -> Vec<ConfigKey> {
    let disallow = |name: &str, what: &str| {
        let doc = format!("Whether connections to {what} addresses are blocked.");
        flag(format!("connection.disallow.{name}.ips"), false)
            .low()
            .doc(doc)
    };
    let ranges = |name: &str, doc: &str| list(name, "").low().doc(doc);
    vec![
        disallow("local", "loopback, link-local and unspecified"),
        disallow("private", "private"),
        disallow("class.e", "class E"),
        ranges(
            "connection.disallow.cidr.ranges",
            "The CIDR ranges to which connections are blocked.",
        ),
        ranges(
            "connection.allow.cidr.ranges",
            "The CIDR ranges that are exempt from the `connection.disallow.*` keys.",
        ),
    ]
}

fn confluent_login() -> Vec<ConfigKey> {
    vec![
        choice_with_suggestions("auth.type", &["NONE", "BASIC", "BEARER", "OAUTH2"])
            .doc("The authentication type."),
        text("connection.user", "").doc("The username for `BASIC` authentication."),
        secret("connection.password").doc("The password for `BASIC` authentication."),
        secret("bearer.token").doc("The token for `BEARER` authentication."),
        text("oauth2.token.url", "").doc("The token endpoint URL for `OAUTH2` authentication."),
        choice_with_suggestions("oauth2.client.auth.mode", &["header", "url"])
            .doc("Whether the client credentials are sent in a header or as form parameters."),
        text("oauth2.token.property", "access_token")
            .doc("The field of the token response that contains the access token."),
        text("oauth2.client.headers", "").doc("The HTTP headers to add to token requests."),
        text("oauth2.client.header.separator", "|")
            .doc("The separator between the entries of `oauth2.client.headers`."),
        choice_with_suggestions("oauth2.jwt.enabled", &["false"]).doc("JWT assertions are not supported."),
    ]
}

fn confluent_reports() -> Vec<ConfigKey> {
    let mut keys = vec![
        text("reporter.bootstrap.servers", "").doc(
            "Any value enables the result and error topics. They are always in the worker's Kafka \
                 cluster.",
        ),
        text("reporter.result.topic.name", "${connector}-success")
            .doc("The topic to which responses are reported. An empty value disables it."),
        text("reporter.error.topic.name", "${connector}-error")
            .doc("The topic to which errors are reported. An empty value disables it."),
        choice_with_suggestions("report.errors.as", &["error_string", "http_response"]).doc(
            "The format of error reports. `http_response` adds the request and the response as headers.",
        ),
    ];
    for part in [
        "result.topic.key",
        "result.topic.value",
        "error.topic.key",
        "error.topic.value",
    ] {
        keys.push(
            choice_with_suggestions(format!("reporter.{part}.format"), &["json", "string"])
                .doc("Whether this part of a report is serialized as a JSON string or as plain text."),
        );
    }
    keys
}

fn aiven_requests() -> Vec<ConfigKey> {
    vec![
        text("http.headers.content.type", "").doc("The Content-Type header."),
        list("http.headers.additional", "")
            .doc("The HTTP headers to add to every request, each as `Name:value`."),
        flag("http.ssl.trust.all.certs", false)
            .doc("Whether to disable all verification of the server's certificate."),
        int("http.timeout", 30)
            .valid(Validator::AtLeast(1))
            .doc("The request timeout, in seconds."),
        flag("batching.enabled", false).doc("Whether the `batch.*` keys apply."),
    ]
}

fn aiven_login() -> Vec<ConfigKey> {
    vec![
        choice_with_suggestions("http.authorization.type", &["none", "static", "oauth2"])
            .doc("The authentication type."),
        secret("http.headers.authorization").doc("The Authorization header for `static` authentication."),
        text("oauth2.access.token.url", "").doc("The token endpoint URL for `oauth2` authentication."),
        choice_with_suggestions("oauth2.client.authorization.mode", &["HEADER", "URL"])
            .doc("Whether the client credentials are sent in a header or as form parameters."),
        text("oauth2.response.token.property", "access_token")
            .doc("The field of the token response that contains the access token."),
        text("oauth2.token.renew.on.status.codes", "401")
            .doc("The HTTP status codes that trigger a token refresh."),
        text("oauth2.grant.type", "client_credentials").doc("The OAuth2 grant type."),
        text("oauth2.request.grant.type.property", "grant_type")
            .doc("The name of the form parameter for the grant type."),
        text("oauth2.request.client.id.property", "client_id")
            .doc("The name of the form parameter for the client ID."),
        text("oauth2.request.client.secret.property", "client_secret")
            .doc("The name of the form parameter for the client secret."),
    ]
}
