//! Connections between Towpath's programs and from their clients. Every gRPC channel is made by a [`Dialer`] and every port is
//! served by a [`Server`], with or without TLS. What a caller may do is for the control plane to decide.

mod authority;
mod dial;
mod join_token;
mod passwords;
mod reload;
mod route;
mod serve;
mod stream;
mod subject;
mod tls;
mod upload;

pub use authority::{Authority, AuthorityError, CertificateRequest, PrivateKey};
pub use dial::Dialer;
pub use join_token::{JoinToken, JoinTokenError};
pub use passwords::{BasicLogin, PasswordFile};
pub use reload::{Reloading, SettingError};
pub use route::{DIRECT_ROUTE, ROUTE_HEADER, Route};
pub use serve::{Connection, Protection, Server};
pub use subject::{Subject, matches_pattern};
pub use tls::{ClientAuth, PemFile, PemFiles, Tls, TlsSettings};
pub use upload::{Upload, UploadError};

/// Seconds since 1970, by the clock that certificates are checked against.
pub fn unix_seconds() -> u64 {
    rustls::pki_types::UnixTime::now().as_secs()
}

/// Bytes that nobody can guess.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    use ring::rand::{SecureRandom as _, SystemRandom};
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the system has a source of randomness");
    bytes
}
