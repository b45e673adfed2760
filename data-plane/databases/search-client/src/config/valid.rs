//! Parses and validates `connection.url`, without showing a password in errors.

use towpath_connect::config_def::{ConfigValue, invalid};

/// Validates a non-empty list of HTTP or HTTPS URLs.
pub(super) fn urls(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(urls) = value else {
        return Ok(());
    };
    if urls.iter().all(String::is_empty) {
        return Err(invalid(key, value, "Empty list"));
    }
    let is_good = |url: &String| {
        parse_url(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
    };
    let problem = if urls.iter().any(|url| has_split_password(url)) {
        "in a password, write `/` as `%2F`, `?` as `%3F` and `#` as `%23`, or use `connection.password`"
    } else if urls.iter().all(is_good) {
        return Ok(());
    } else {
        "each URL must look like http://host:9200 or https://host:9200"
    };
    let shown = ConfigValue::List(urls.iter().map(|url| without_login(url)).collect());
    Err(invalid(key, &shown, problem))
}

/// Whether the URL's password has an unencoded `/`, `?` or `#`, which would expose the password in errors as part of
/// the address. A valid path can contain `@` too, so this only matches if a port follows the `@`.
fn has_split_password(url: &str) -> bool {
    let parts = url.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    parts.is_some_and(|(login, address)| {
        let authority = login.split_once(['/', '?', '#']).map(|(authority, _)| authority);
        authority.is_some_and(|authority| authority.contains(':')) && address.contains(':')
    })
}

/// Parses a URL. An AWS endpoint may omit the scheme, because Aiven's connector requires that form.
pub(super) fn parse_url(text: &str) -> Result<url::Url, url::ParseError> {
    let is_aws = [".amazonaws.com", ".amazonaws.com.cn", ".on.aws"]
        .iter()
        .any(|domain| text.ends_with(domain));
    let scheme = if is_aws && !text.contains("://") {
        "https://"
    } else {
        ""
    };
    url::Url::parse(&format!("{scheme}{text}"))
}

/// Masks the credentials in a URL. Works on the raw text, because an invalid URL cannot be parsed but may still contain
/// a password.
fn without_login(url: &str) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, rest))) => format!("{scheme}://[hidden]@{rest}"),
        (None, Some((_, rest))) => format!("[hidden]@{rest}"),
        (_, None) => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_with_a_delimiter_in_its_password_is_rejected_without_showing_it() {
        let check = |url: &str| urls("connection.url", &ConfigValue::List(vec![url.to_owned()]));
        for (start, delimiter, encoded) in [("12", "/", "%2F"), ("a@b", "?", "%3F"), ("", "#", "%23")] {
            let error = check(&format!("http://me:{start}{delimiter}s3cret@h:9200")).unwrap_err();
            assert!(error.contains(encoded) && !error.contains("s3cret"), "{error}");
            assert_eq!(check(&format!("http://me:{start}{encoded}s3cret@h:9200")), Ok(()));
            // Without a port, the `@` could be part of a valid path, so the URL is accepted but never shown.
            let url = parse_url(&format!("http://me:{start}{delimiter}s3cret@h")).unwrap();
            assert!(crate::client::shown(&url).starts_with("http://[hidden"));
        }
        assert_eq!(check("http://proxy:8080/team@example.com"), Ok(()));
    }
}
