//! Hosts, brokers and ports. A parsed value needs no escaping in a settings file or in a folder's name.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The limits of DNS, in bytes.
const MAX_NAME_LENGTH: usize = 253;
const MAX_LABEL_LENGTH: usize = 63;

/// A host in its canonical spelling.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) enum Host {
    Address(IpAddr),
    Name(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ports {
    pub(super) rest: u16,
    pub(super) grpc: u16,
    pub(super) raft: u16,
    pub(super) worker: u16,
}

impl Host {
    pub(super) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Address(address) => SocketAddr::new(*address, port).to_string(),
            Self::Name(name) => format!("{name}:{port}"),
        }
    }

    /// Returns the address at which this host listens. For a name, that is all interfaces, because Debian resolves a
    /// machine's own name to a loopback address.
    pub(super) fn listener(&self, port: u16) -> String {
        match self {
            Self::Address(_) => self.with_port(port),
            Self::Name(name) if name == "localhost" => format!("127.0.0.1:{port}"),
            Self::Name(_) => format!(":{port}"),
        }
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let in_brackets = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Ok(address) = in_brackets.unwrap_or(&text).parse::<IpAddr>() {
            let address = address.to_canonical();
            if address.is_unspecified() || address.is_multicast() {
                return Err("write the address at which the other machines reach this one");
            }
            return Ok(Self::Address(address));
        }

        let name = text.strip_suffix('.').unwrap_or(&text);
        // A name that ends in a number is a mistyped IPv4 address.
        let last_label = name.rsplit('.').next().unwrap_or_default();
        let is_number = last_label.bytes().all(|byte| byte.is_ascii_digit());
        if is_number || name.len() > MAX_NAME_LENGTH || !name.split('.').all(is_label) {
            return Err(
                "write an IP address, or a host name of ASCII letters, digits, `-` and `.`, without a port",
            );
        }
        Ok(Self::Name(name.to_owned()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl TryFrom<String> for Host {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.to_string()
    }
}

impl Default for Ports {
    fn default() -> Self {
        Self {
            rest: 8083,
            grpc: 7083,
            raft: 7084,
            worker: 8084,
        }
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{},{}", self.rest, self.grpc, self.raft, self.worker)
    }
}

impl FromStr for Ports {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ports: Option<Vec<_>> = text.split(',').map(port).collect();
        match ports.as_deref() {
            Some(all @ &[rest, grpc, raft, worker]) if BTreeSet::from_iter(all).len() == all.len() => {
                Ok(Self {
                    rest,
                    grpc,
                    raft,
                    worker,
                })
            }
            _ => Err("write four different ports, such as 8083,7083,7084,8084"),
        }
    }
}

/// Parses a broker's `HOST:PORT`.
pub(super) fn broker(text: &str) -> Result<String, &'static str> {
    let parse = || {
        let (host, number) = text.trim().rsplit_once(':')?;
        // Without brackets, the end of an IPv6 address would be taken for the port.
        if host.contains(':') && !host.starts_with('[') {
            return None;
        }
        Some(host.parse::<Host>().ok()?.with_port(port(number)?))
    };
    parse().ok_or("write HOST:PORT, such as kafka1:9092 or [fd00::1]:9092")
}

fn port(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|port| *port != 0)
}

fn is_label(label: &str) -> bool {
    (1..=MAX_LABEL_LENGTH).contains(&label.len())
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}
