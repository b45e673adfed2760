//! The OAUTHBEARER mechanism.

use towpath_key_stores::Login;

use crate::config::draft::Draft;

/// Configures OAUTHBEARER from the JAAS options and the newer `sasl.oauthbearer.*` keys, which take precedence.
pub(super) fn apply(draft: &mut Draft<'_>, login: Option<&Login>) {
    const JAAS: &str = "sasl.jaas.config";
    let Some(login) = login.filter(|login| login.module_name() == "OAuthBearerLoginModule") else {
        return draft.problem(
            JAAS,
            "must name `OAuthBearerLoginModule` for `sasl.mechanism=OAUTHBEARER`",
        );
    };
    if draft.filled("sasl.oauthbearer.token.endpoint.url").is_none() {
        return unsecured(draft, login);
    }
    handler(draft);
    draft.set("sasl.oauthbearer.method", "oidc");
    for (option, name) in [
        ("clientId", "sasl.oauthbearer.client.id"),
        ("clientSecret", "sasl.oauthbearer.client.secret"),
        ("scope", "sasl.oauthbearer.scope"),
    ] {
        if let Some(value) = login.option(option)
            && draft.settings.get(name).is_none()
        {
            draft.set(name, value);
        }
    }
    let extensions: Vec<_> = login
        .options_with("extension_")
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    if !extensions.is_empty() {
        draft.set("sasl.oauthbearer.extensions", extensions.join(","));
    }
    let retriever = draft
        .filled("sasl.oauthbearer.jwt.retriever.class")
        .unwrap_or_default();
    if retriever.ends_with("JwtBearerJwtRetriever") {
        draft.set(
            "sasl.oauthbearer.grant.type",
            "urn:ietf:params:oauth:grant-type:jwt-bearer",
        );
    } else if draft.settings.get("sasl.oauthbearer.client.id").is_none()
        || draft.settings.get("sasl.oauthbearer.client.secret").is_none()
    {
        draft.problem(JAAS, "must have the options `clientId` and `clientSecret`");
    }
}

/// Configures unsigned tokens, for testing. The claims come from the login module's options.
fn unsecured(draft: &mut Draft<'_>, login: &Login) {
    let principal = login.option("unsecuredLoginStringClaim_sub");
    let Some(principal) = principal else {
        return draft.problem(
            "sasl.oauthbearer.token.endpoint.url",
            "must be set for `sasl.mechanism=OAUTHBEARER`",
        );
    };
    draft.set("enable.sasl.oauthbearer.unsecure.jwt", "true");
    draft.set("sasl.oauthbearer.config", format!("principal={principal}"));
}

fn handler(draft: &mut Draft<'_>) {
    const KEY: &str = "sasl.login.callback.handler.class";
    if draft
        .filled(KEY)
        .is_some_and(|class| !class.ends_with("OAuthBearerLoginCallbackHandler"))
    {
        draft.warn(
            KEY,
            "is a Java class and is not loaded: tokens come from `sasl.oauthbearer.token.endpoint.url`",
        );
    }
}
