//! The identity in a certificate's common name: `node:1`, `worker:w1`, `user:alice`, or just `alice`.

use std::fmt;

use towpath_types::matches_pattern;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    Node(String),
    /// A worker ID, or a pattern of IDs.
    Worker(String),
    User(String),
}

impl Subject {
    pub fn from_name(name: &str) -> Self {
        match name.split_once(':') {
            Some(("node", name)) => Self::Node(name.to_owned()),
            Some(("worker", name)) => Self::Worker(name.to_owned()),
            Some(("user", name)) => Self::User(name.to_owned()),
            _ => Self::User(name.to_owned()),
        }
    }

    pub(crate) fn from_certificate(certificate: &[u8]) -> Option<Self> {
        common_name(certificate).as_deref().map(Self::from_name)
    }

    pub fn is_node(&self) -> bool {
        matches!(self, Self::Node(_))
    }

    pub fn is_worker(&self, id: &str) -> bool {
        matches!(self, Self::Worker(pattern) if matches_pattern(pattern, id))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "node:{name}"),
            Self::Worker(name) => write!(f, "worker:{name}"),
            Self::User(name) => write!(f, "user:{name}"),
        }
    }
}

/// Returns the certificate's common name if it has exactly one. With several, it is unknown which one the authority
/// verified.
pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let mut names = parsed.subject().iter_common_name();
    let name = names.next()?.as_str().ok()?;
    names.next().is_none().then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_subject_with_a_node_like_name_is_not_parsed_as_a_node() {
        let user = Subject::from_name("user:node:1");
        assert!(!Subject::from_name(&user.to_string()).is_node());
    }
}
