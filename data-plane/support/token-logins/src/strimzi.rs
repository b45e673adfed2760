//! Reads the `oauth.*` options of Strimzi's `JaasClientOauthLoginCallbackHandler`.

use std::time::Duration;

use towpath_connect::SettingError;

use crate::Source;
use crate::endpoint::{Endpoint, JWT_ASSERTION_TYPE, Lifetime, Stored, Value, http_url};
use crate::options::{Options, invalid_option, missing_credentials, readable};

pub(crate) const URL: &str = "oauth.token.endpoint.uri";

pub(crate) fn read(options: &mut Options<'_>) -> Result<Source, SettingError> {
    let lifetime = Lifetime {
        is_opaque: flag(options, "oauth.access.token.is.jwt")? == Some(false)
            || flag(options, "oauth.tokens.not.jwt")? == Some(true),
        max_ms: seconds(options, "oauth.max.token.expiry.seconds")?.map(|max| i64::from(max) * 1000),
    };

    if let Some(token) = text_or_file(options, "oauth.access.token")? {
        return Ok(Source::Stored(Stored { token, lifetime }));
    }

    let url = value(options, URL).ok_or_else(|| missing(&format!("`{URL}` or `oauth.access.token`")))?;
    let url = http_url(&url).ok_or_else(|| invalid_option(URL, "must be an `https:` or `http:` URL"))?;
    let mut endpoint = Endpoint::new(&url, options, "oauth.", value_or_empty)?;
    endpoint.lifetime = lifetime;
    endpoint.accepts_json = flag(options, "oauth.include.accept.header")?.unwrap_or(true);
    for (name, timeout) in [
        ("oauth.connect.timeout.seconds", &mut endpoint.connect_timeout),
        ("oauth.read.timeout.seconds", &mut endpoint.read_timeout),
    ] {
        if let Some(seconds) = seconds(options, name)? {
            *timeout = Duration::from_secs(seconds.into());
        }
    }

    grant(options, &mut endpoint)?;
    for field in ["scope", "audience"] {
        if let Some(text) = value(options, &format!("oauth.{field}")) {
            endpoint.push(field, Value::Text(text));
        }
    }
    Ok(Source::Endpoint(endpoint))
}

/// Chooses the grant in Strimzi's order: refresh token, password, client secret, client assertion.
fn grant(options: &mut Options<'_>, endpoint: &mut Endpoint) -> Result<(), SettingError> {
    const PASSWORD: &str = "oauth.password.grant.password";
    let id = value(options, "oauth.client.id").ok_or_else(|| missing("`oauth.client.id`"))?;
    endpoint.basic = value(options, "oauth.client.secret").map(|secret| (id.clone(), secret));

    if let Some(token) = text_or_file(options, "oauth.refresh.token")? {
        endpoint.push("grant_type", Value::text("refresh_token"));
        endpoint.push("refresh_token", token);
        endpoint.push("client_id", Value::Text(id));
    } else if let Some(user) = value(options, "oauth.password.grant.username") {
        let password = value_or_empty(options, PASSWORD).ok_or_else(|| missing(&format!("`{PASSWORD}`")))?;
        endpoint.basic.get_or_insert((id, String::new()));
        endpoint.push("grant_type", Value::text("password"));
        endpoint.push("username", Value::Text(user));
        endpoint.push("password", Value::Text(password));
    } else if endpoint.basic.is_some() {
        endpoint.push("grant_type", Value::text("client_credentials"));
    } else if let Some(assertion) = text_or_file(options, "oauth.client.assertion")? {
        let kind = value(options, "oauth.client.assertion.type");
        endpoint.push("grant_type", Value::text("client_credentials"));
        endpoint.push("client_id", Value::Text(id));
        endpoint.push("client_assertion", assertion);
        endpoint.push(
            "client_assertion_type",
            Value::text(kind.as_deref().unwrap_or(JWT_ASSERTION_TYPE)),
        );
    } else {
        return Err(missing(
            "`oauth.client.secret`, `oauth.client.assertion`, `oauth.refresh.token` or `oauth.password.grant.username`",
        ));
    }
    Ok(())
}

fn missing(names: &str) -> SettingError {
    missing_credentials(&format!("option {names}"))
}

/// Returns an option's value, even if it is empty. As in Strimzi, an environment variable such as `OAUTH_CLIENT_ID` or
/// `oauth.client.id` takes precedence over the JAAS option.
fn value_or_empty(options: &mut Options<'_>, name: &str) -> Option<String> {
    let option = options.option_or_empty(name).map(str::to_owned);
    let variables = [name.to_ascii_uppercase().replace('.', "_"), name.to_owned()];
    let variable = variables
        .iter()
        .find_map(|name| options.environment.env_var(name));
    variable.or(option)
}

fn value(options: &mut Options<'_>, name: &str) -> Option<String> {
    value_or_empty(options, name).filter(|value| !value.is_empty())
}

/// Returns the file that `{name}.location` names, or else the option `name`.
fn text_or_file(options: &mut Options<'_>, name: &str) -> Result<Option<Value>, SettingError> {
    let location = format!("{name}.location");
    let Some(path) = value(options, &location) else {
        return Ok(value(options, name).map(Value::Text));
    };
    let path = readable(&path).map_err(|rest| invalid_option(&location, &rest))?;
    Ok(Some(Value::File(path)))
}

fn flag(options: &mut Options<'_>, name: &str) -> Result<Option<bool>, SettingError> {
    match value(options, name)
        .map(|value| value.to_ascii_lowercase())
        .as_deref()
    {
        None => Ok(None),
        Some("true" | "yes" | "y" | "1") => Ok(Some(true)),
        Some("false" | "no" | "n" | "0") => Ok(Some(false)),
        Some(_) => Err(invalid_option(name, "must be `true` or `false`")),
    }
}

/// Parses an option as a number of seconds. A number that is not positive counts as unset.
fn seconds(options: &mut Options<'_>, name: &str) -> Result<Option<u32>, SettingError> {
    let number = value(options, name).map(|value| value.parse::<i32>()).transpose();
    let number = number.map_err(|_| invalid_option(name, "must be a number of seconds"))?;
    Ok(number.filter(|number| *number > 0).map(i32::unsigned_abs))
}
