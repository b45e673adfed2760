//! Connections between Towpath's programs and from their clients. A [`Dialer`] creates every gRPC channel and a
//! [`Server`] serves every port, with or without TLS. Authorization is left to the control plane.

mod authority;
mod cors;
mod dial;
mod interfaces;
mod join_token;
mod parsed;
mod passwords;
mod reload;
mod resolve;
mod route;
mod serve;
mod stream;
mod subject;
mod tls;
mod upload;

pub use authority::{Authority, AuthorityError, CertificateRequest, PrivateKey};
pub use cors::Cors;
pub use dial::{Dialer, MemoryNetwork, is_not_grpc};
pub use interfaces::{all_interfaces, with_host};
pub use join_token::{JoinToken, JoinTokenError};
pub use parsed::{ParsedCertificate, ParsedRevocationList};
pub use passwords::{BasicLogin, PasswordFile};
pub use reload::Reloading;
pub use route::{DIRECT_ROUTE, ROUTE_HEADER, Route};
pub use serve::{Connection, Protection, Server};
pub use subject::Subject;
pub use tls::{ClientAuth, PemFile, PemFiles, Tls, TlsSettings};
pub use upload::{Upload, UploadError};

/// Seconds since the Unix epoch, from the clock that certificates are checked against.
pub fn unix_seconds() -> u64 {
    rustls::pki_types::UnixTime::now().as_secs()
}

/// Returns cryptographically secure random bytes.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    use ring::rand::{SecureRandom as _, SystemRandom};
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the system has a source of randomness");
    bytes
}
