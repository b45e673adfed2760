//! The target's URLs, and the keys of its connection.

use towpath_connect::target::TargetDeclaration;

pub(crate) const USER: &str = "connection.user";
pub(crate) const PASSWORD: &str = "connection.password";
pub(crate) const TRUST_STORE: &str = "ssl.truststore.location";
pub(crate) const TLS_SCHEME: &str = "clickhouse+https";

pub(crate) fn declaration() -> TargetDeclaration {
    TargetDeclaration::server("ClickHouse", &["clickhouse"], "clickhouse://HOST/DATABASE", 8123)
        .with_scheme(TLS_SCHEME, 8443)
        .with_parameter("ssl-ca", TRUST_STORE)
        .with_removal_advice(
            "drop the copy's views, and the database \"*_towpath_{sink}\" that has their rows and any kept history",
        )
}
