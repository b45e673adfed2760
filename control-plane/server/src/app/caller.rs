//! Identifies the sender of a request, for events. Without authentication, the user name in the request is taken on
//! trust.

use http::HeaderMap;
use http::header::USER_AGENT;
use towpath_state::Caller;
use towpath_transport::BasicLogin;

use crate::hop::CALLER;

/// The maximum length of a name. Longer names are truncated, because they are stored with each event.
const MAX_NAME_CHARS: usize = 64;

pub(super) fn caller(headers: &HeaderMap, logged_in: Option<&str>) -> Caller {
    let address = headers.get(CALLER).and_then(|address| address.to_str().ok());
    Caller {
        user: logged_in.map(name).or_else(|| user(headers)),
        client: client(headers),
        address: address.map(str::to_owned),
    }
}

/// Returns the first word of `User-Agent`, which names the program. The rest lists its libraries.
fn client(headers: &HeaderMap) -> Option<String> {
    let agent = headers.get(USER_AGENT)?.to_str().ok()?;
    agent.split_whitespace().next().map(name)
}

fn user(headers: &HeaderMap) -> Option<String> {
    Some(name(&BasicLogin::from_headers(headers)?.user)).filter(|user| !user.is_empty())
}

/// Truncates a name and removes control characters, because it is shown on terminals.
fn name(text: &str) -> String {
    let shown = text.chars().filter(|c| !c.is_control());
    shown.take(MAX_NAME_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use http::header::{AUTHORIZATION, HeaderName};

    use super::*;

    fn headers(entries: &[(HeaderName, &str)]) -> HeaderMap {
        let entries = entries.iter();
        entries
            .map(|(name, value)| (name.clone(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn caller_has_the_client_user_and_address_from_the_headers() {
        let agent = (USER_AGENT, "kcctl/0.1.0 tonic/0.14.9");
        let direct = caller(&headers(&[agent.clone(), (CALLER, "10.0.0.9")]), None);
        let kcctl = Some("kcctl/0.1.0".to_owned());
        let expected = Caller {
            user: None,
            client: kcctl.clone(),
            address: Some("10.0.0.9".to_owned()),
        };
        assert_eq!(direct, expected);
        // Base64 of `alice:s3cret`.
        let login = (AUTHORIZATION, "Basic YWxpY2U6czNjcmV0");
        let sent_on = caller(&headers(&[agent, login, (CALLER, "10.0.0.7")]), None);
        let expected = Caller {
            user: Some("alice".to_owned()),
            client: kcctl,
            address: Some("10.0.0.7".to_owned()),
        };
        assert_eq!(sent_on, expected, "and no password");
    }

    #[test]
    fn missing_or_malformed_caller_headers_are_ignored() {
        let nobody = caller(&HeaderMap::new(), None);
        assert_eq!(nobody, Caller::default());
        for login in [
            "Basic ?",
            "Basic",
            "Bearer YWxpY2U6czNjcmV0",
            "Basic OnMzY3JldA==",
        ] {
            assert_eq!(user(&headers(&[(AUTHORIZATION, login)])), None, "{login}");
        }
    }
}
