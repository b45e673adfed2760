//! Exchanges a single-use join token for a certificate.

use http::StatusCode;
use towpath_state::{ApplyError, Change};
use towpath_transport::{JoinToken, unix_seconds};

use super::{App, unexpected};
use crate::error::ApiError;

impl App {
    /// Returns the certificate in PEM format. Only the token determines its subject and hosts.
    pub(crate) async fn issue_certificate(&self, token: &str, public_key: &[u8]) -> Result<String, ApiError> {
        let Some(authority) = &self.node.authority else {
            return Err(
                self.refused("This cluster takes no join tokens: start its nodes with `--tls-ca-key`")
            );
        };

        let now = unix_seconds();
        let token = JoinToken::verify(token, authority, now).map_err(|error| self.refused(error))?;
        let request = token.request();
        self.permit.note_target(request.subject.to_string());

        // Sign before recording the use, so that a malformed key does not consume the token.
        let certificate = authority
            .certify(&request, public_key)
            .map_err(|error| self.refused(error))?;

        match self
            .propose(Change::UseJoinToken {
                id: token.id,
                expires_s: token.expires,
                at_s: now,
            })
            .await?
        {
            Ok(_) => {
                // Log the certificate: it is public, and operators need it for revocation if the machine that holds it
                // is lost.
                tracing::info!(subject = %request.subject, %certificate, "certificate issued for a join token");
                Ok(certificate)
            }
            Err(ApplyError::JoinTokenUsed) => Err(self
                .refused("The join token has already been used: make a new one with `towpath certs token`")),
            Err(other) => Err(unexpected(other)),
        }
    }

    fn refused(&self, reason: impl ToString) -> ApiError {
        let message = reason.to_string();
        self.permit.note_refusal(message.clone());
        ApiError::Refused {
            status: StatusCode::FORBIDDEN,
            message,
        }
    }
}
