//! The listen addresses of `dev`, `replicate` and `standalone`, from their own settings and the variables that a node reads.

use std::net::{Ipv4Addr, SocketAddr};

use towpath_transport::with_host;

/// The address of a listener that only this process needs.
pub(crate) const ANY_LOCAL_PORT: &str = "127.0.0.1:0";

/// One of the two APIs that a process serves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Endpoint {
    pub(crate) variable: &'static str,
    default_port: u16,
}

pub(crate) const REST: Endpoint = Endpoint {
    variable: "TOWPATH_REST_ADDRESS",
    default_port: 8083,
};
pub(crate) const GRPC: Endpoint = Endpoint {
    variable: "TOWPATH_GRPC_ADDRESS",
    default_port: 7083,
};

#[derive(Debug, thiserror::Error)]
#[error(
    "`{variable}` is `{value}`, but it must be a host and a port, such as `127.0.0.1:{default_port}`, or `:{default_port}` for all interfaces"
)]
pub(crate) struct AddressError {
    variable: &'static str,
    value: String,
    default_port: u16,
}

impl Endpoint {
    /// Returns the variable's value, unless it is unset or empty.
    pub(crate) fn configured(self) -> Option<String> {
        let value = std::env::var_os(self.variable)?;
        (!value.is_empty()).then(|| value.to_string_lossy().into_owned())
    }

    /// Returns the variable's address, or else the default on 127.0.0.1. `port` replaces the port of either.
    pub(crate) fn address(self, port: Option<u16>) -> Result<String, AddressError> {
        self.resolve(self.configured(), port)
    }

    fn resolve(self, configured: Option<String>, port: Option<u16>) -> Result<String, AddressError> {
        let Some(value) = configured else {
            return Ok(format!("127.0.0.1:{}", port.unwrap_or(self.default_port)));
        };

        if let Some((host, configured_port)) = value.rsplit_once(':')
            && let Ok(configured_port) = configured_port.parse()
        {
            return Ok(with_host(format!("{host}:{}", port.unwrap_or(configured_port))));
        }
        Err(AddressError {
            variable: self.variable,
            value,
            default_port: self.default_port,
        })
    }
}

/// Returns the address at which this machine reaches a listener: loopback in place of a wildcard.
pub(crate) fn local(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(configured: Option<&str>, port: Option<u16>) -> Result<String, String> {
        let resolved = REST.resolve(configured.map(str::to_owned), port);
        resolved.map_err(|error| error.to_string())
    }

    #[test]
    fn port_flag_replaces_only_the_port_of_the_variable() {
        assert_eq!(address(None, None).unwrap(), "127.0.0.1:8083");
        assert_eq!(address(None, Some(0)).unwrap(), "127.0.0.1:0");
        assert_eq!(address(Some("0.0.0.0:9000"), None).unwrap(), "0.0.0.0:9000");
        assert_eq!(address(Some("[::]:9000"), Some(1)).unwrap(), "[::]:1");
    }

    #[test]
    fn variable_without_a_port_is_named_in_the_error() {
        for value in ["8083", ":", "0.0.0.0", "host:http"] {
            let error = address(Some(value), Some(1)).unwrap_err();
            assert!(
                error.starts_with(&format!("`TOWPATH_REST_ADDRESS` is `{value}`")),
                "{error}"
            );
        }
    }
}
