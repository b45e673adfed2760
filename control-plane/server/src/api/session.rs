//! The sessions of the web UI: logging in with single sign-on (SSO), a password or a token, and logging out.

use axum::response::IntoResponse as _;
use http::StatusCode;
use http::header::{CACHE_CONTROL, SET_COOKIE};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::operation::{Answer, Call, Executor, Operation};
use crate::error::ApiError;
use crate::guard::Role::Viewer;
use crate::guard::{Authorization, BrowserLogin, Callback, Need, NewSession, SessionError};
use crate::rest::reply::{self, RestError};

/// The size limit of a request. It is small, because the request needs no login.
const MAX_REQUEST_BYTES: usize = 16 * 1024;
const CREATED: &str = "The session. Its cookie is in `Set-Cookie`.";
const NO_SESSIONS: &str = "The access file has no `sessions`.";
const NO_SSO: &str = "The access file has no `oidc.sso`.";
const NO_PROVIDER: &str = "The identity provider is unreachable, or its response is invalid.";

pub(super) fn operations() -> Vec<Operation> {
    let operations = [
        Operation::new("session.options", Need::NoLogin)
            .rest("GET /session/options", "getSessionOptions", options)
            .summary("Find out whether the web UI can use sessions and single sign-on")
            .returns::<Options>(200, "The options. No login is needed."),
        Operation::audited("session.create", Need::Anywhere(Viewer))
            .rest("POST /session", "createSession", create)
            .summary("Exchange the request's password or static token for a web UI session")
            .returns::<Session>(200, CREATED)
            .error(400, "The request has another kind of credentials.")
            .error(404, NO_SESSIONS),
        Operation::new("session.delete", Need::NoLogin)
            .rest("DELETE /session", "deleteSession", delete)
            .summary("Delete the browser's session cookie")
            .returns_nothing(204, "`Set-Cookie` deletes the cookie.")
            .error(404, NO_SESSIONS),
        Operation::new("sso.start", Need::NoLogin)
            .rest("POST /session/sso", "startSso", start_sso)
            .max_body_bytes(MAX_REQUEST_BYTES)
            .summary("Start a single sign-on (SSO) login")
            .body::<Start>()
            .returns::<Authorization>(200, "Where to send the browser.")
            .error(400, "The access file does not list the redirect URL.")
            .error(404, NO_SSO)
            .error(502, NO_PROVIDER),
        Operation::audited("sso.login", Need::NoLogin)
            .rest("POST /session/sso/callback", "finishSso", finish_sso)
            .max_body_bytes(MAX_REQUEST_BYTES)
            .summary("Exchange an authorization code for a web UI session")
            .body::<Callback>()
            .returns::<Session>(200, CREATED)
            .error(400, "The attempt has expired, or the state does not match it.")
            .error(
                403,
                "The code or the ID token is rejected, or the user has no role.",
            )
            .error(404, NO_SSO)
            .error(502, NO_PROVIDER),
    ];

    // Sessions are not replicated, so users can log in while there is no leader.
    let local = |operation: Operation| operation.runs_on(Executor::Receiver).not_in_kafka_connect();
    operations.map(local).into()
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Options {
    sessions: bool,
    sso: bool,
    /// The file with the token of `towpath replicate`, which has no other login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token_file: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Session {
    /// The value of the `X-Towpath-Session` header, which must accompany the cookie.
    proof: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct Start {
    /// The address of the web UI. It must be listed in `oidc.sso.redirect_url`.
    redirect_url: String,
}

async fn options(call: Call) -> Answer {
    let login = BrowserLogin::new(call.app.permit());
    Ok(reply::ok(&Options {
        sessions: login.has_sessions(),
        sso: login.has_sso(),
        token_file: call
            .app
            .permit()
            .token_file()
            .map(|file| file.display().to_string()),
    }))
}

async fn create(call: Call) -> Answer {
    session_response(&call, BrowserLogin::new(call.app.permit()).create_session())
}

async fn delete(call: Call) -> Answer {
    let removal = BrowserLogin::new(call.app.permit()).cookie_removal();
    let removal = removal.map_err(|error| refused(&call, &error))?;
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, removal)]).into_response())
}

async fn start_sso(call: Call) -> Answer {
    let start: Start = parse(&call, "`redirect_url`")?;
    let login = BrowserLogin::new(call.app.permit());
    let authorization = login.start_sso(&start.redirect_url).await;
    Ok(reply::ok(&authorization.map_err(|error| refused(&call, &error))?))
}

async fn finish_sso(call: Call) -> Answer {
    let callback: Callback = parse(&call, "`redirect_url`, `attempt`, `state` and `code`")?;
    let session = BrowserLogin::new(call.app.permit()).finish_sso(&callback).await;
    session_response(&call, session)
}

fn parse<T: DeserializeOwned>(call: &Call, fields: &str) -> Result<T, ApiError> {
    serde_json::from_slice(&call.body).map_err(|_| ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message: format!("The body must be a JSON object with {fields}"),
    })
}

fn session_response(call: &Call, session: Result<NewSession, SessionError>) -> Answer {
    let NewSession { cookie, proof } = session.map_err(|error| refused(call, &error))?;
    let headers = [(SET_COOKIE, cookie), (CACHE_CONTROL, "no-store".to_owned())];
    Ok((headers, reply::ok(&Session { proof })).into_response())
}

fn refused(call: &Call, error: &SessionError) -> RestError {
    let status = error.status();
    let message = error.to_string();
    call.app.permit().note_refusal(message.clone());
    ApiError::Refused { status, message }.into()
}
