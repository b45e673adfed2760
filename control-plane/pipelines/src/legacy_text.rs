//! Recognizes the errors of older workers, which send no codes. This is the only place where the control plane decides
//! by a message's text. The texts are those of released workers, so they do not change when a message is reworded.

use towpath_types::ErrorCode;

/// Maps an older worker's validation message to the code that a current worker sends for the same failure.
pub(crate) fn error_code(message: &str) -> Option<ErrorCode> {
    message
        .contains("this connector needs Kafka")
        .then_some(ErrorCode::NeedsKafka)
}
