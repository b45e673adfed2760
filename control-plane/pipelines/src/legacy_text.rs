//! Recognizes the errors of older workers, which send no codes. This is the only place where the control plane decides
//! by a message's text. The texts are those of released workers, so they do not change when a message is reworded.

use towpath_types::ErrorCode;

/// The code that a current worker sends with the validation failure that an older one words like this.
pub(crate) fn error_code(message: &str) -> Option<ErrorCode> {
    message
        .contains("this connector needs Kafka")
        .then_some(ErrorCode::NeedsKafka)
}
