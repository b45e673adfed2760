//! Validators for individual configuration values that are specific to this connector.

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
    if urls.iter().all(is_good) {
        return Ok(());
    }
    let shown = ConfigValue::List(urls.iter().map(|url| without_login(url)).collect());
    Err(invalid(
        key,
        &shown,
        "each URL must look like http://host:9200 or https://host:9200",
    ))
}

/// Also accepts an AWS endpoint without a scheme, which Aiven's connector requires for signed requests.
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

/// Validates the dataset part of a data stream name.
pub(super) fn dataset(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::String(name) = value else {
        return Ok(());
    };
    let bad = |problem: &str| Err(invalid(key, value, problem));
    if name.chars().count() > 100 {
        return bad("it may have at most 100 characters");
    }
    if name.chars().any(char::is_uppercase) {
        return bad("it must be lower-case");
    }
    if name.contains(['\\', '/', '*', '?', '"', '<', '>', '|', ' ', ',', '#', ':', '-']) {
        return bad("it must not contain any of \\ / * ? \" < > | space , # : -");
    }
    Ok(())
}
