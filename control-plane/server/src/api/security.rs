//! The caller's permissions, the audit log, and certificates for join tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use indexmap::IndexSet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::operation::{Answer, Call, Executor, Operation};
use crate::error::ApiError;
use crate::guard::Role::{Admin, Viewer};
use crate::guard::{Entry, Need};
use crate::rest::reply::{self, RestError};

/// The size limit of a join request. It is small, because the request needs no login.
const MAX_JOIN_REQUEST_BYTES: usize = 16 * 1024;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        // Answer on the receiving node, because the web UI needs the permissions even when there is no leader.
        Operation::new("info", Need::Anywhere(Viewer))
            .runs_on(Executor::Receiver)
            .rest("GET /permissions", "getPermissions", permissions)
            .summary("Get the caller's name and permitted actions")
            .not_in_kafka_connect()
            .query::<String>(
                "connector",
                "The actions for this connector. By default, for at least one connector.",
            )
            .returns::<Permissions<'_>>(200, "The permissions."),
        Operation::new("audit.read", Need::Cluster(Admin))
            .runs_on(Executor::Receiver)
            .rest("GET /admin/audit", "readAudit", read_audit)
            .summary("Read the latest entries of this node's audit log")
            .not_in_kafka_connect()
            .query::<u64>("after", "Only entries with a higher number.")
            .returns::<AuditEntries>(200, "At most 1,000 entries, oldest first."),
        Operation::audited("certificate.issue", Need::NoLogin)
            .rest("POST /admin/certificates", "issueCertificate", issue_certificate)
            .max_body_bytes(MAX_JOIN_REQUEST_BYTES)
            .summary("Exchange a join token for a certificate")
            .not_in_kafka_connect()
            .body::<JoinRequest>()
            .returns::<Certificate>(200, "The certificate."),
    ]
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Permissions<'a> {
    /// `null` without an access file.
    user: Option<&'a str>,
    /// Named as in the audit log.
    actions: Vec<&'static str>,
    /// Present if the server runs only ordered copies, on its local log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_kafka: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct AuditEntries {
    #[schemars(with = "Vec<Map<String, Value>>")]
    entries: Vec<Entry>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct JoinRequest {
    token: String,
    /// An uncompressed P-256 point in Base64.
    public_key: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Certificate {
    /// In PEM format.
    certificate: String,
}

async fn permissions(call: Call) -> Answer {
    let permit = call.app.permit();
    let connector = call.query.text("connector");
    let rules = call.operations.iter().map(|operation| operation.rule);
    let allowed = rules.filter(|rule| permit.has_role_for(rule.need, connector));
    let mut actions: IndexSet<_> = allowed.map(|rule| rule.action).collect();
    actions.retain(|action| !call.app.is_reserved(action));
    Ok(reply::ok(&Permissions {
        user: permit.user_name(),
        actions: actions.into_iter().collect(),
        lacks_kafka: call.app.lacks_kafka(),
    }))
}

async fn read_audit(call: Call) -> Answer {
    let audit = call.app.permit().audit();
    if !audit.is_on() {
        return Err(RestError::Api(ApiError::Refused {
            status: StatusCode::NOT_FOUND,
            message: "This node keeps no audit log: start it with `--audit-log FILE`".to_owned(),
        }));
    }
    let entries = audit.entries_after(call.query.number("after")?.unwrap_or_default());
    Ok(reply::ok(&AuditEntries { entries }))
}

async fn issue_certificate(call: Call) -> Answer {
    let malformed = || ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message: "The body must be a JSON object with `token` and, in Base64, `public_key`".to_owned(),
    };
    let request: JoinRequest = serde_json::from_slice(&call.body).map_err(|_| malformed())?;
    let public_key = STANDARD.decode(request.public_key).map_err(|_| malformed())?;
    let certificate = call.app.issue_certificate(&request.token, &public_key).await?;
    Ok(reply::ok(&Certificate { certificate }))
}
