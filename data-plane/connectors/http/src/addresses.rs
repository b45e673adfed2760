//! The `connection.disallow.*` settings, which limit the IP addresses that the sink may connect to. A host name is
//! checked on every DNS lookup, so changing its DNS record later does not bypass the check.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use towpath_connector_kit::SettingError;

use crate::settings::Values;

const DISALLOWED_RANGES: &str = "connection.disallow.cidr.ranges";
const ALLOWED_RANGES: &str = "connection.allow.cidr.ranges";
/// Each boolean setting and the networks that it disallows.
const FLAGS: [(&str, &str); 3] = [
    (
        "connection.disallow.local.ips",
        "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 ::/127 fe80::/10",
    ),
    (
        "connection.disallow.private.ips",
        "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 fc00::/7 fec0::/10",
    ),
    ("connection.disallow.class.e.ips", "240.0.0.0/4"),
];

#[derive(Clone)]
pub(crate) struct AddressFilter {
    /// Each network with the key that disallows it.
    disallowed: Vec<(&'static str, IpNet)>,
    /// Exceptions to `disallowed`.
    allowed: Vec<IpNet>,
}

#[derive(Debug, thiserror::Error)]
#[error("`{key}` disallows the address {address}; use another host, or add it to `{ALLOWED_RANGES}`")]
pub(crate) struct DisallowedAddressError {
    key: &'static str,
    address: IpAddr,
}

impl AddressFilter {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        let mut disallowed = Vec::new();
        for (key, list) in FLAGS.into_iter().filter(|(key, _)| values.flag(key)) {
            disallowed.extend(list.split(' ').filter_map(network).map(|network| (key, network)));
        }
        let listed = networks(values, DISALLOWED_RANGES)?;
        disallowed.extend(listed.into_iter().map(|network| (DISALLOWED_RANGES, network)));
        Ok(Self {
            disallowed,
            allowed: networks(values, ALLOWED_RANGES)?,
        })
    }

    pub(crate) fn is_active(&self) -> bool {
        !self.disallowed.is_empty()
    }

    /// Checks `host` if it is a literal IP address, because the HTTP client does not pass literals to its DNS resolver.
    pub(crate) fn check_literal(&self, host: &str) -> Result<(), DisallowedAddressError> {
        let address = host.trim_matches(['[', ']']).parse();
        address.map_or(Ok(()), |address| self.check(address))
    }

    fn check(&self, address: IpAddr) -> Result<(), DisallowedAddressError> {
        let address = address.to_canonical();
        let is_allowed = self.allowed.iter().any(|network| network.contains(&address));
        match self
            .disallowed
            .iter()
            .find(|(_, network)| network.contains(&address))
        {
            Some(&(key, _)) if !is_allowed => Err(DisallowedAddressError { key, address }),
            _ => Ok(()),
        }
    }
}

impl Resolve for AddressFilter {
    fn resolve(&self, name: Name) -> Resolving {
        let filter = self.clone();
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            let refusal = addresses
                .iter()
                .find_map(|address| filter.check(address.ip()).err());
            addresses.retain(|address| filter.check(address.ip()).is_ok());
            match refusal {
                Some(refusal) if addresses.is_empty() => Err(refusal.into()),
                _ => Ok(Box::new(addresses.into_iter()) as Addrs),
            }
        })
    }
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or(text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn networks(values: &Values<'_>, key: &str) -> Result<Vec<IpNet>, SettingError> {
    let parsed: Option<_> = values.list(key).iter().map(|text| network(text)).collect();
    parsed.ok_or_else(|| SettingError::new(key, "must list CIDR ranges, such as `10.0.0.0/8,fd00::/8`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::Flavour;

    /// Only compares addresses; nothing is resolved or connected to.
    #[test]
    fn disallow_settings_block_their_ip_ranges_except_allowed_cidrs() {
        let hosts = "127.0.0.9 [::1] [::ffff:127.0.0.1] 0.0.0.0 [fe80::1] 10.1.2.3 10.9.0.1 172.31.0.1 172.32.0.1 \
                     192.168.0.1 [fd00::1] 240.0.0.1 192.0.2.1 api.invalid";
        for (key, value, expected) in [
            (
                "connection.disallow.local.ips",
                "true",
                "127.0.0.9 [::1] [::ffff:127.0.0.1] 0.0.0.0 [fe80::1]",
            ),
            (
                "connection.disallow.private.ips",
                "true",
                "10.1.2.3 172.31.0.1 192.168.0.1 [fd00::1]",
            ),
            ("connection.disallow.class.e.ips", "true", "240.0.0.1"),
            (DISALLOWED_RANGES, "192.0.2.0/24, ::1", "[::1] 192.0.2.1"),
            ("connection.disallow.local.ips", "false", ""),
        ] {
            let entries = [
                ("http.api.url", "http://api.invalid"),
                (ALLOWED_RANGES, "10.9.0.0/16"),
                (key, value),
            ];
            let config = entries.into_iter().collect();
            let filter = AddressFilter::read(&Values::parse(Flavour::Confluent, &config).unwrap()).unwrap();
            let refused = hosts
                .split(' ')
                .filter(|host| filter.check_literal(host).is_err());
            assert_eq!(refused.collect::<Vec<_>>().join(" "), expected, "{key}");
        }
    }
}
