//! Heuristics that detect secret configuration values when no plugin has declared their type.

/// The placeholder for a masked value.
pub const HIDDEN: &str = "[hidden]";

/// A value is always masked if its key contains one of these.
const SECRET_WORDS: &[&str] = &[
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credential",
    "jaas",
    "apikey",
    "api.key",
    "access.key",
    "private",
    "keystore.key",
    "certificate",
    "user.info",
    "authorization",
    "request.header.",
];

/// Whether a value may be a secret. Errs toward masking (invariant 8), and also checks the value, because URLs often
/// contain passwords.
pub fn is_secret(key: &str, value: &str) -> bool {
    let (key, lower_case) = (key.to_ascii_lowercase(), value.to_ascii_lowercase());
    SECRET_WORDS.iter().any(|word| key.contains(word))
        || (key.contains("headers") && value.contains(':'))
        || ["password", "bearer ", "token=", "secret=", "key=", "sig="]
            .iter()
            .any(|word| lower_case.contains(word))
        || (value.contains([':', '/']) && value.contains('@'))
}
