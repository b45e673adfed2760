//! The mechanisms OAUTHBEARER and AWS_MSK_IAM, whose tokens come from `towpath-token-logins`.

use towpath_key_stores::Login;
use towpath_librdkafka::TOKEN_LOGIN;
use towpath_token_logins::{TokenLogin, check_overridden_endpoints};

use crate::config::draft::Draft;

pub(super) fn apply(draft: &mut Draft<'_>, login: Option<&Login>) {
    let Some(login) = login else {
        let message = "must be set, and name `OAuthBearerLoginModule`, or `IAMLoginModule` for `AWS_MSK_IAM`";
        return draft.problem("sasl.jaas.config", message);
    };

    draft.set("sasl.mechanism", "OAUTHBEARER");
    if let Some(principal) = login.option("unsecuredLoginStringClaim_sub")
        && draft.filled("sasl.oauthbearer.token.endpoint.url").is_none()
        && draft
            .filled("sasl.login.callback.handler.class")
            .is_none_or(|class| class.ends_with("OAuthBearerUnsecuredLoginCallbackHandler"))
    {
        return unsecured(draft, login, principal);
    }

    let allowed =
        check_overridden_endpoints(&|key| draft.filled(key).filter(|_| draft.is_override(key)), login);
    match allowed.and_then(|()| TokenLogin::read(&|key| draft.filled(key), login)) {
        Ok((login, warnings)) => {
            draft.set(TOKEN_LOGIN, login.encode());
            // Divert librdkafka's token requests to a queue that nothing reads, because Towpath pushes tokens to the
            // client instead.
            draft.set("enable_sasl_queue", "true");
            for warning in warnings {
                draft.warn(&warning.key, warning.reason());
            }
        }
        Err(error) => draft.reject(error),
    }
}

/// Configures unsigned tokens, for testing. librdkafka creates them.
fn unsecured(draft: &mut Draft<'_>, login: &Login, principal: &str) {
    draft.set("enable.sasl.oauthbearer.unsecure.jwt", "true");
    draft.set("sasl.oauthbearer.config", format!("principal={principal}"));
    let names = login.options_with("").map(|(name, _)| name);
    let ignored: Vec<_> = names
        .filter(|name| *name != "unsecuredLoginStringClaim_sub")
        .collect();
    if !ignored.is_empty() {
        let message = format!("has options that this login ignores: `{}`", ignored.join("`, `"));
        draft.warn("sasl.jaas.config", message);
    }
}

/// Warns about a client callback handler, unless it is one of MSK's, which the MSK login replaces.
pub(super) fn check_client_handler(draft: &mut Draft<'_>) {
    const KEY: &str = "sasl.client.callback.handler.class";
    const BUILT_IN: [&str; 2] = [".IAMClientCallbackHandler", ".IAMOAuthBearerLoginCallbackHandler"];
    if draft
        .filled(KEY)
        .is_some_and(|class| !BUILT_IN.iter().any(|name| class.ends_with(name)))
    {
        draft.warn(KEY, "does nothing: Java classes are not loaded");
    }
}
