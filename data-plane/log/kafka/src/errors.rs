//! Classifies librdkafka error codes as transient or permanent.

use towpath_kafka_api::ClientError;
use towpath_librdkafka::ErrorCode;

/// Whether the error is permanent and needs an operator. All other errors clear when a broker recovers, a leader is
/// elected or a coordinator has moved.
pub(crate) fn is_permanent(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::Authentication
            | ErrorCode::SaslAuthenticationFailed
            | ErrorCode::UnsupportedSASLMechanism
            | ErrorCode::IllegalSASLState
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::InvalidTopic
            | ErrorCode::InvalidPartitions
            | ErrorCode::InvalidReplicationFactor
            | ErrorCode::InvalidConfig
            | ErrorCode::PolicyViolation
            | ErrorCode::InvalidGroupId
            | ErrorCode::InvalidSessionTimeout
            | ErrorCode::InvalidTransactionTimeout
            | ErrorCode::InconsistentGroupProtocol
            | ErrorCode::FencedInstanceId
            | ErrorCode::UnsupportedVersion
            | ErrorCode::UnsupportedFeature
            | ErrorCode::Fatal
    )
}

/// Whether a client error is permanent, judging by its code and its text. The code alone is ambiguous. The code for a
/// rejected login is also used for a KDC outage, and for a disconnect during the SASL handshake, as when a broker
/// stops. The code for a disconnect is also used for a rejected certificate.
pub(crate) fn is_unrecoverable(code: ErrorCode, text: &str) -> bool {
    let is_broken_handshake = code == ErrorCode::Authentication && text.contains("handshake failed: Local: ");
    let lacks_ticket =
        code == ErrorCode::Authentication && TICKET_OUTAGES.iter().any(|cause| text.contains(cause));
    (is_permanent(code) && !is_broken_handshake && !lacks_ticket)
        || TLS_REJECTIONS.iter().any(|refusal| text.contains(refusal))
}

/// MIT Kerberos's messages for a login that can succeed once the KDC has issued the next ticket.
const TICKET_OUTAGES: [&str; 4] = [
    "Ticket expired",
    "Cannot contact any KDC",
    "The referenced context has expired",
    "The referenced credential has expired",
];

/// OpenSSL's messages for a TLS handshake that either side rejects, because of a certificate or a protocol mismatch.
const TLS_REJECTIONS: [&str; 9] = [
    "certificate verify failed",
    "alert bad certificate",
    "alert certificate",
    "alert unsupported certificate",
    "alert unknown ca",
    "alert access denied",
    "wrong version number",
    "alert protocol version",
    "alert handshake failure",
];

/// Builds a fatal or retriable error from `code`. `what` says what was attempted.
pub(crate) fn client_error(what: impl std::fmt::Display, code: ErrorCode) -> ClientError {
    let text = format!("{what}: {code}");
    if is_permanent(code) {
        ClientError::Fatal(text)
    } else {
        ClientError::Retriable(text)
    }
}

/// Like [`client_error`], for errors of the `rdkafka` crate.
pub(crate) fn kafka_error(what: impl std::fmt::Display, error: &rdkafka::error::KafkaError) -> ClientError {
    match error.rdkafka_error_code() {
        Some(code) => client_error(what, code),
        None => ClientError::Retriable(format!("{what}: {error}")),
    }
}

/// Whether a consumer with manually assigned partitions can keep polling after this error. Such a consumer needs no
/// group ACL, and librdkafka recovers from transient errors automatically.
pub(crate) fn is_harmless_to_reader(error: &rdkafka::error::KafkaError) -> bool {
    error.rdkafka_error_code() == Some(ErrorCode::GroupAuthorizationFailed)
        || matches!(kafka_error("", error), ClientError::Retriable(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transport_failure_during_sasl_handshake_is_transient() {
        let text = |why: &str| {
            format!(
                "sasl_ssl://b:9092/1: SASL PLAIN mechanism handshake failed: {why}: broker's supported mechanisms: "
            )
        };
        let broken = text("Local: Broker transport failure");
        assert!(!is_unrecoverable(ErrorCode::Authentication, &broken));
        let unknown = text("Broker: Unsupported SASL mechanism");
        assert!(is_unrecoverable(ErrorCode::Authentication, &unknown));
        assert!(is_unrecoverable(
            ErrorCode::Authentication,
            "SASL authentication error: Authentication failed"
        ));
        assert!(!is_unrecoverable(
            ErrorCode::BrokerTransportFailure,
            "Connection refused"
        ));
    }

    #[test]
    fn an_outage_of_the_kdc_is_transient() {
        for (cause, is_permanent) in [
            ("Ticket expired", false),
            ("Cannot contact any KDC for realm 'A'", false),
            ("Server kafka/b@A not found in Kerberos database", true),
        ] {
            let text = format!(
                "sasl_ssl://b:9092/1: Failed to initialize SASL authentication: SASL handshake failed (start (-1)): \
                 SASL(-1): generic failure: GSSAPI Error: Unspecified GSS failure.  Minor code may provide more \
                 information ({cause})"
            );
            assert_eq!(
                is_unrecoverable(ErrorCode::Authentication, &text),
                is_permanent,
                "{cause}"
            );
        }
    }

    #[test]
    fn rejected_certificate_is_unrecoverable() {
        let by_client = "SSL handshake failed: error:0A000086:SSL routines::certificate verify failed: broker certificate could not";
        assert!(is_unrecoverable(ErrorCode::SSL, by_client));
        let by_broker = "Receive failed: ssl/record/rec_layer_s3.c:918: error:0A00045C:SSL routines::tlsv13 alert certificate required";
        assert!(is_unrecoverable(ErrorCode::BrokerTransportFailure, by_broker));
        assert!(!is_unrecoverable(
            ErrorCode::SSL,
            "SSL handshake failed: unexpected eof while reading"
        ));
    }
}
