//! Unix sockets in URLs. libpq takes a percent-encoded directory as the host, or the parameters `host` and `port`. MySQL's
//! clients take the socket's file in `socket`.

use percent_encoding::utf8_percent_encode;
use towpath_types::references;

use super::{Endpoint, decode, parse_address};
use crate::error::UrlError;
use crate::parameters::{ENCODED, HOST, PORT};

/// Like [`parse_address`], but the host can be a percent-encoded path, or be empty because a parameter has it.
pub(super) fn parse_database_address(address: &str) -> Result<(String, Option<u16>), UrlError> {
    let (host, port) = address.split_at(address.find(':').unwrap_or(address.len()));
    if !host.is_empty() && !host.to_ascii_uppercase().starts_with("%2F") {
        return parse_address(address);
    }
    Ok((checked_path(decode(host)?)?, super::parse_port(port)?))
}

/// Returns a host as it is written in a URL, where a socket's path is percent-encoded.
pub fn encoded_host(host: &str) -> String {
    if host.starts_with('/') {
        utf8_percent_encode(host, ENCODED).to_string()
    } else {
        host.to_owned()
    }
}

/// Rejects a path that a connector would split into several hosts, trim, or resolve as a reference.
fn checked_path(path: String) -> Result<String, UrlError> {
    let is_reserved = |c: char| c.is_control() || matches!(c, ',' | '[' | ']');
    if path.contains(is_reserved) || path.trim() != path || !references::ranges(&path).is_empty() {
        return Err(UrlError::Socket);
    }
    Ok(path)
}

impl Endpoint {
    /// Moves the parameters that name the server to `host` and `port`.
    pub(super) fn apply_address_parameters(&mut self) -> Result<(), UrlError> {
        if let Some(port) = self.take_property(PORT) {
            self.port = super::parse_port(&format!(":{port}"))?.unwrap_or(self.port);
        }

        if let Some(host) = self.take_property(HOST) {
            if !["", "localhost"].contains(&self.host.as_str()) {
                return Err(UrlError::TwoHosts);
            }
            self.host = if host.starts_with('/') {
                checked_path(host)?
            } else if self.engine.is_mysql() {
                return Err(UrlError::Socket);
            } else {
                let (host, port) = parse_address(&host)?;
                self.port = port.unwrap_or(self.port);
                host
            };
        }

        if self.host.is_empty() {
            return Err(UrlError::Host);
        }
        Ok(())
    }

    fn take_property(&mut self, name: &str) -> Option<String> {
        let index = self.properties.iter().position(|(key, _)| key == name)?;
        Some(self.properties.remove(index).1)
    }
}
