//! Recognizes the errors of Kafka Connect and of older Towpath releases, which send no codes. This is the only place
//! where kcctl decides by a message's text, and it is used only for errors without a code. The texts are those of
//! released servers, so they do not change when a message is reworded.

use towpath_types::ErrorCode;

const OVER_QUOTA: &str = ", and its quota is ";

/// The code that a current server sends with the error response that has this HTTP status and message.
pub(crate) fn response_code(status: u16, message: &str) -> Option<ErrorCode> {
    let says = |text: &str| message.contains(text);
    Some(match status {
        _ if says("Request cannot be completed because a rebalance is expected") => {
            ErrorCode::ConcurrentChange
        }
        409 if message.ends_with("already exists") => ErrorCode::AlreadyExists,
        409 if says(" cannot start a run: ") => ErrorCode::RunRejected,
        409 if says(" cannot be verified: ") => ErrorCode::VerificationRejected,
        // Kafka Connect answers 409 during a rebalance, with several messages.
        409 => ErrorCode::ConcurrentChange,
        _ if says("Failed to find any class that implements Connector") => ErrorCode::UnknownClass,
        400 if says(OVER_QUOTA) => ErrorCode::OverQuota,
        403 if says("`unknown` needs the role") => ErrorCode::UnknownRoute,
        403 if says("needs the role ") => ErrorCode::MissingRole,
        404 if message == "HTTP 404 Not Found" => ErrorCode::UnknownRoute,
        503 if says("No worker is connected") || says("is gone or busy") => ErrorCode::NoWorker,
        _ => return None,
    })
}

/// The code that a current server gives to this error of a validated key.
pub(crate) fn validation_code(key: &str, message: &str) -> Option<ErrorCode> {
    if message.starts_with(&format!("`{key}` is in use: ")) {
        Some(ErrorCode::ResourceInUse)
    } else {
        message.contains(OVER_QUOTA).then_some(ErrorCode::OverQuota)
    }
}

/// Whether a pipeline's finding reports a login that lacked a password. The bare word "password" does not count,
/// because it can be part of a table's name.
pub(crate) fn needs_password(message: &str) -> bool {
    const TEXTS: [&str; 5] = [
        "the password in `source_url`",
        "the password in `target_urls`",
        "`database.password`",
        "`connection.password`",
        "(using password: NO)",
    ];
    TEXTS.iter().any(|text| message.contains(text))
}

/// Whether an older server rejected a request because it lacks this field.
pub(crate) fn is_unknown_field(message: &str, name: &str) -> bool {
    message.contains(&format!("unknown field `{name}`"))
}

/// Returns the reason if Kafka Connect could not parse a client setting, which it reports as a failed request.
pub(crate) fn unreadable_setting(message: &str) -> Option<&str> {
    message.strip_prefix("org.apache.kafka.common.config.ConfigException: ")
}
