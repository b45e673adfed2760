//! Cross-origin resource sharing (CORS), for Kafka Connect's `access.control.allow.*` keys. It only adds the headers
//! that browsers check. Logins and roles apply as to any other request.

use std::net::IpAddr;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Request, Uri};
use towpath_java_regex::Pattern;
use towpath_types::matches_pattern;
use tracing::warn;

const DEFAULT_METHODS: &str = "GET,POST,HEAD";
/// The allowed request headers. They must not include the header with the web UI's session proof, without which the
/// session cookie is useless.
const ALLOWED_HEADERS: &str = "X-Requested-With,Content-Type,Accept,Origin,Authorization";
/// How long a browser may cache a preflight response. The same as in Kafka Connect 4.
const MAX_AGE_SECONDS: u32 = 60;

/// The origins that may call a port from a browser, and their methods.
#[derive(Debug)]
pub struct Cors {
    /// All entries, in lower case. As in Kafka Connect 3, `*` matches any text.
    origins: Vec<String>,
    /// The entries that are regular expressions, as in Kafka Connect 4.
    expressions: Vec<Pattern>,
    methods: HeaderValue,
}

/// The CORS part of a response.
pub(crate) struct CorsResponse {
    pub(crate) headers: HeaderMap,
    /// Whether the request is a preflight from an allowed origin, so that the headers are the whole response.
    pub(crate) is_preflight: bool,
}

impl Cors {
    /// Parses two comma-separated lists. Returns `None` without origins. Invalid entries are logged and allow nothing.
    pub fn new(origins: &str, methods: &str) -> Option<Self> {
        entries(origins).next()?;
        if entries(origins).any(|entry| entry == "*") {
            warn!(
                "`access.control.allow.origin=*` lets any web page call the REST API; list the origins, or require a login"
            );
        }

        let (valid, invalid): (Vec<_>, Vec<_>) =
            entries(methods).partition(|name| name.parse::<Method>().is_ok());
        if !invalid.is_empty() {
            warn!(
                ?invalid,
                "entries of `access.control.allow.methods` are ignored; write a list such as `GET,PUT`"
            );
        }

        let methods = HeaderValue::from_str(&valid.join(","))
            .ok()
            .filter(|list| !list.is_empty());
        Some(Self {
            origins: entries(origins).map(str::to_ascii_lowercase).collect(),
            expressions: entries(origins).filter_map(expression).collect(),
            methods: methods.unwrap_or(HeaderValue::from_static(DEFAULT_METHODS)),
        })
    }

    pub(crate) fn respond<B>(&self, request: &Request<B>) -> CorsResponse {
        let mut headers = HeaderMap::from_iter([(VARY, HeaderValue::from_static("Origin"))]);
        let origin = request.headers().get(ORIGIN);
        let Some(origin) = origin.filter(|origin| origin.to_str().is_ok_and(|origin| self.allows(origin)))
        else {
            return CorsResponse {
                headers,
                is_preflight: false,
            };
        };

        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        // Allow the browser's stored login only for an origin that is listed exactly. Never allow it for `null`, an
        // origin that any page can obtain.
        if origin != "null" && self.origins.iter().any(|listed| origin == listed) {
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }

        let is_preflight = request.method() == Method::OPTIONS
            && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        if is_preflight {
            headers.insert(ACCESS_CONTROL_ALLOW_METHODS, self.methods.clone());
            headers.insert(
                ACCESS_CONTROL_ALLOW_HEADERS,
                HeaderValue::from_static(ALLOWED_HEADERS),
            );
            headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE_SECONDS.into());
        }

        CorsResponse {
            headers,
            is_preflight,
        }
    }

    fn allows(&self, origin: &str) -> bool {
        self.origins.iter().any(|listed| matches_pattern(listed, origin))
            || self.expressions.iter().any(|listed| listed.is_full_match(origin))
    }
}

/// Whether a browser has sent the request for a page that is neither on this machine nor allowed by `cors`.
pub(crate) fn is_from_other_site(headers: &HeaderMap, cors: Option<&Cors>) -> bool {
    let is_allowed = |origin: &str| is_local(origin) || cors.is_some_and(|cors| cors.allows(origin));
    let is_other = |name, is_own: &dyn Fn(&str) -> bool| {
        let header: Option<&HeaderValue> = headers.get(name);
        header.is_some_and(|value| !value.to_str().is_ok_and(is_own))
    };

    // After DNS rebinding, a page's own domain leads here, and browsers send no `Origin` with its reads.
    let is_own_host = |host: &str| {
        let origins = ["http", "https"].map(|scheme| format!("{scheme}://{host}"));
        !is_domain(&origins[0]) || origins.iter().any(|origin| is_allowed(origin))
    };
    is_other(ORIGIN, &is_allowed) || is_other(HOST, &is_own_host)
}

/// Whether anyone could have registered the origin's host.
fn is_domain(origin: &str) -> bool {
    let uri = origin.parse::<Uri>().unwrap_or_default();
    uri.host()
        .is_none_or(|host| host.contains('.') && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err())
}

fn is_local(origin: &str) -> bool {
    let uri = origin.parse::<Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host.ends_with(".localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Compiles an entry that has regular expression syntax. In other entries, a dot must match only itself.
fn expression(entry: &str) -> Option<Pattern> {
    let key = "access.control.allow.origin";
    if !entry.contains(".*") && !entry.contains(['\\', '[', '(', '{', '?', '+', '|', '^', '$']) {
        if entry.ends_with('/') || !(entry.contains("://") || entry.contains('*') || entry == "null") {
            warn!(
                key,
                entry, "the entry matches no origin; write `SCHEME://HOST[:PORT]`, without a path"
            );
        }
        return None;
    }
    Pattern::compile(&format!("(?i){entry}"))
        .inspect_err(|error| warn!(key, entry, %error, "the entry is not a valid regular expression"))
        .ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_local_and_listed_origins_are_not_other_sites() {
        let cors = Cors::new("https://ui.test", "");
        for (origin, is_other) in [
            ("http://localhost:8083", false),
            ("http://127.0.0.1:3000", false),
            ("http://[::1]:8083", false),
            ("https://ui.test", false),
            ("http://other.test:8083", true),
            ("http://localhost.other.test", true),
            ("http://127.0.0.1.other.test", true),
            ("null", true),
        ] {
            let headers = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
            assert_eq!(is_from_other_site(&headers, cors.as_ref()), is_other, "{origin}");
        }
        assert!(!is_from_other_site(&HeaderMap::new(), None));
    }

    #[test]
    fn only_an_unlisted_domain_is_another_sites_host() {
        let cors = Cors::new("https://ui.test", "");
        for (host, is_other) in [
            ("localhost:8083", false),
            ("connect.localhost", false),
            ("10.0.0.7:8083", false),
            ("[::1]:8083", false),
            ("connect:8083", false),
            ("ui.test", false),
            ("other.test:8083", true),
            ("127.0.0.1.other.test", true),
        ] {
            let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            assert_eq!(is_from_other_site(&headers, cors.as_ref()), is_other, "{host}");
        }
    }

    fn preflight(cors: &Cors, origin: &str) -> HeaderMap {
        let request = Request::options("/")
            .header(ORIGIN, origin)
            .header(ACCESS_CONTROL_REQUEST_METHOD, "PUT");
        cors.respond(&request.body(()).unwrap()).headers
    }

    #[test]
    fn cors_allows_matching_origins_and_credentials_only_for_exact_ones() {
        let denied = [false, false];
        let allowed = [true, false];
        let with_credentials = [true, true];
        for (listed, origin, expected) in [
            ("*", "https://a.test", allowed),
            ("null", "null", allowed),
            ("*, HTTPS://A.test", "https://a.test", with_credentials),
            ("(,http://[::1]:80", "http://[::1]:80", with_credentials),
            ("https://ui.a.test", "https://ui-a.test", denied),
            ("https://a.test", "https://a.test:1", denied),
            ("https://*.a.test", "https://x.y.a.test", allowed),
            ("https://*.a.test", "https://xa.test", denied),
            (r"https?://.*\.A\.test", "http://x.a.test", allowed),
            (r"https?://.*\.a\.test", "http://x.a.test.b.test", denied),
        ] {
            let headers = preflight(&Cors::new(listed, "").unwrap(), origin);
            let found = [ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_ALLOW_CREDENTIALS]
                .map(|name| headers.contains_key(name));
            assert_eq!(found, expected, "{listed} {origin}");
            assert_eq!(headers[VARY], "Origin");
        }
        assert!(Cors::new(" , ", "GET").is_none());
    }

    #[test]
    fn cors_preflight_lists_the_valid_methods_or_the_default() {
        for (listed, expected) in [("", "GET,POST,HEAD"), ("GET, PUT,a b,", "GET,PUT"), ("*", "*")] {
            let headers = preflight(&Cors::new("*", listed).unwrap(), "https://a.test");
            assert_eq!(headers[ACCESS_CONTROL_ALLOW_METHODS], expected);
        }
    }

    proptest! {
        #[test]
        fn cors_entry_works_among_arbitrary_others(others in r"[a-c.*,(){}\[\]\\?|é ]{0,12}", methods in ".{0,12}") {
            let cors = Cors::new(&format!("{others},https://a.test"), &methods).unwrap();
            prop_assert!(preflight(&cors, "https://a.test").contains_key(ACCESS_CONTROL_ALLOW_CREDENTIALS));
            prop_assert!(!preflight(&cors, "https://b.test").contains_key(ACCESS_CONTROL_ALLOW_CREDENTIALS));
        }
    }
}
