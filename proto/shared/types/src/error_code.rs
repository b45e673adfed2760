//! The codes of the errors that a caller acts on, so that no program depends on the wording of a message.

/// Identifies an error more precisely than its HTTP or gRPC status. The names are part of the API, and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// A connector with this name exists.
    AlreadyExists,
    /// The request conflicted with another one. It had no effect, and can be retried.
    ConcurrentChange,
    /// A run cannot start now. A retry could start a second run when the current one ends.
    RunRejected,
    /// A verification cannot start now. A retry could start a second one when the current one ends.
    VerificationRejected,
    /// No worker was available for the request, or its worker was lost.
    NoWorker,
    /// No worker has the connector's class.
    UnknownClass,
    /// The server has no such REST route or gRPC method.
    UnknownRoute,
    /// The caller lacks the role for the operation.
    MissingRole,
    /// The connector would exceed a quota of its tenant.
    OverQuota,
    /// Another connector uses a resource that only one may use, such as a replication slot.
    ResourceInUse,
    /// The connector needs Kafka, but the server runs without it.
    NeedsKafka,
    /// A database asked for a password, or rejected the login.
    NeedsPassword,
    /// A setting names a host that is not on the worker's or the tenant's allowlist.
    ForbiddenHost,
    /// A Kafka client's JAAS entry lacks an option that its login needs.
    MissingCredentials,
    /// A code of a later release.
    Unrecognized,
}

impl ErrorCode {
    /// The HTTP response header, and the gRPC metadata key, that carries a code. The body of a REST error has only
    /// Kafka Connect's fields, because its clients may reject others.
    pub const HEADER: &'static str = "towpath-error-code";

    /// The header and metadata key that repeats the fix at the end of an error's message, in percent-encoded UTF-8.
    pub const FIX_HEADER: &'static str = "towpath-error-fix";

    const KNOWN: [Self; 14] = [
        Self::AlreadyExists,
        Self::ConcurrentChange,
        Self::RunRejected,
        Self::VerificationRejected,
        Self::NoWorker,
        Self::UnknownClass,
        Self::UnknownRoute,
        Self::MissingRole,
        Self::OverQuota,
        Self::ResourceInUse,
        Self::NeedsKafka,
        Self::NeedsPassword,
        Self::ForbiddenHost,
        Self::MissingCredentials,
    ];

    /// Parses a received code. Returns `None` for an empty name, which means that the error has no code.
    pub fn from_name(name: &str) -> Option<Self> {
        let known = Self::KNOWN.into_iter().find(|code| code.as_str() == name);
        (!name.is_empty()).then_some(known.unwrap_or(Self::Unrecognized))
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AlreadyExists => "already-exists",
            Self::ConcurrentChange => "concurrent-change",
            Self::RunRejected => "run-rejected",
            Self::VerificationRejected => "verification-rejected",
            Self::NoWorker => "no-worker",
            Self::UnknownClass => "unknown-class",
            Self::UnknownRoute => "unknown-route",
            Self::MissingRole => "missing-role",
            Self::OverQuota => "over-quota",
            Self::ResourceInUse => "resource-in-use",
            Self::NeedsKafka => "needs-kafka",
            Self::NeedsPassword => "needs-password",
            Self::ForbiddenHost => "forbidden-host",
            Self::MissingCredentials => "missing-credentials",
            Self::Unrecognized => "unrecognized",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_names_stay() {
        let released = "already-exists concurrent-change run-rejected verification-rejected no-worker unknown-class \
                        unknown-route missing-role over-quota resource-in-use needs-kafka needs-password \
                        forbidden-host missing-credentials";
        let parsed: Vec<_> = released.split(' ').filter_map(ErrorCode::from_name).collect();
        assert_eq!(parsed, ErrorCode::KNOWN);
    }

    #[test]
    fn code_of_a_later_release_differs_from_no_code() {
        assert_eq!(ErrorCode::from_name("later"), Some(ErrorCode::Unrecognized));
        assert_eq!(ErrorCode::from_name(""), None);
    }
}
