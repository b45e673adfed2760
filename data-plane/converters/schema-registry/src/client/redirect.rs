//! Decides which registry redirects are followed.

use reqwest::Response;
use reqwest::header::LOCATION;
use towpath_connect::hosts;
use url::Url;

use super::RegistryError;

/// The redirect limit. It is enough for a proxy in front of a relocated registry, and more would indicate a loop.
pub(super) const MAX_REDIRECTS: usize = 5;

/// Returns the redirect target, if the response is a redirect.
pub(super) fn target(response: &Response) -> Option<Url> {
    if !matches!(response.status().as_u16(), 301 | 302 | 307 | 308) {
        return None;
    }
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    response.url().join(location).ok()
}

/// Checks that a redirect is safe to follow. `has_secrets` means that the request has credentials or configured
/// headers.
///
/// # Errors
/// Fails if the redirect drops TLS, would send secrets to another server, or leads to a host that connectors may not
/// reach.
pub(super) fn check(from: &Url, to: &Url, has_secrets: bool) -> Result<(), RegistryError> {
    let refuse = |problem: &str| {
        RegistryError::Unusable(format!(
            "redirects to {}, {problem}; put the registry's current address into `schema.registry.url`",
            to.origin().ascii_serialization()
        ))
    };
    if to.scheme() != "https" && to.scheme() != from.scheme() {
        return Err(refuse("which does not use TLS"));
    }
    let is_upgrade = from.scheme() != to.scheme() && from.host() == to.host();
    if has_secrets && from.origin() != to.origin() && !is_upgrade {
        return Err(refuse("and credentials are not sent to another server"));
    }
    hosts::check(to.host_str(), to.port_or_known_default())
        .map_err(|forbidden| RegistryError::Unusable(format!("redirects to an address that {forbidden}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_never_downgrades_tls_or_sends_secrets_to_another_server() {
        // `expected` says whether the redirect is followed without secrets and with secrets.
        for (from, to, expected) in [
            ("http://a:8081/x", "http://a:8081/y", [true, true]),
            ("http://a/x", "https://a/x", [true, true]),
            ("http://a:8081/x", "http://a:8082/x", [true, false]),
            ("http://a/x", "https://b/x", [true, false]),
            ("https://a/x", "http://a/x", [false, false]),
            ("http://a/x", "ftp://a/x", [false, false]),
        ] {
            let urls = [from, to].map(|url| Url::parse(url).unwrap());
            let followed = [false, true].map(|secrets| check(&urls[0], &urls[1], secrets).is_ok());
            assert_eq!(followed, expected, "{from} to {to}");
        }
    }
}
