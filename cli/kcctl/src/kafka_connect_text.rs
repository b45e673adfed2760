//! Recognizes the errors of Kafka Connect by their text, because it sends no codes.

use towpath_types::ErrorCode;

/// The code that Towpath sends where Kafka Connect responds with this HTTP status and message.
pub(crate) fn response_code(status: u16, message: &str) -> Option<ErrorCode> {
    let says = |text: &str| message.contains(text);
    Some(match status {
        _ if says("Request cannot be completed because a rebalance is expected") => {
            ErrorCode::ConcurrentChange
        }
        409 if message.ends_with("already exists") => ErrorCode::AlreadyExists,
        // Kafka Connect answers 409 during a rebalance, with several messages.
        409 => ErrorCode::ConcurrentChange,
        _ if says("Failed to find any class that implements Connector") => ErrorCode::UnknownClass,
        404 if message == "HTTP 404 Not Found" => ErrorCode::UnknownRoute,
        _ => return None,
    })
}

/// Returns the reason if Kafka Connect could not parse a client setting, which it reports as a failed request.
pub(crate) fn unreadable_setting(message: &str) -> Option<&str> {
    message.strip_prefix("org.apache.kafka.common.config.ConfigException: ")
}
