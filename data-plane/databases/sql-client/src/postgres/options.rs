//! Translates the properties of the PostgreSQL Java driver to client options.

use std::time::Duration;

use postgres_openssl::MakeTlsConnector;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, LoadBalanceHosts, SslMode, TargetSessionAttrs};
use towpath_database::postgres::options::{self as pgjdbc, ServerKind, TCP_KEEPALIVE};
use towpath_database::tls::{self, TlsMode, TlsSettings};

use crate::connection::Connection;
use crate::error::DbError;

pub(crate) fn check(connection: &Connection) -> Result<(), DbError> {
    tls(connection)?;
    servers(connection)?;
    channel_binding(connection).map(drop)
}

pub(crate) fn tls(connection: &Connection) -> Result<TlsSettings, DbError> {
    connection.secured(pgjdbc::tls(&connection.properties)?, "sslmode")
}

pub(crate) async fn tls_connector(settings: &TlsSettings) -> Result<MakeTlsConnector, DbError> {
    let mut connector = MakeTlsConnector::new(tls::connector(settings).await?);
    let checks_host = settings.mode == TlsMode::VerifyHost;
    connector.set_callback(move |connection, _| {
        connection.set_verify_hostname(checks_host);
        Ok(())
    });
    Ok(connector)
}

/// Returns the preferred kind of server and an optional fallback.
pub(crate) fn servers(
    connection: &Connection,
) -> Result<(TargetSessionAttrs, Option<TargetSessionAttrs>), DbError> {
    let attributes = |kind| match kind {
        ServerKind::Any => TargetSessionAttrs::Any,
        ServerKind::ReadWrite => TargetSessionAttrs::ReadWrite,
        ServerKind::ReadOnly => TargetSessionAttrs::ReadOnly,
    };
    let (preferred, fallback) = pgjdbc::servers(&connection.properties)?;
    Ok((attributes(preferred), fallback.map(attributes)))
}

fn channel_binding(connection: &Connection) -> Result<ChannelBinding, DbError> {
    Ok(match pgjdbc::channel_binding(&connection.properties)? {
        pgjdbc::ChannelBinding::Disable => ChannelBinding::Disable,
        pgjdbc::ChannelBinding::Prefer => ChannelBinding::Prefer,
        pgjdbc::ChannelBinding::Require => ChannelBinding::Require,
    })
}

/// The timeout for each server response; `None` means no timeout.
pub(crate) fn socket_timeout(connection: &Connection) -> Option<Duration> {
    let limit = connection.properties.seconds("socketTimeout");
    limit.filter(|limit| !limit.is_zero())
}

/// Builds the client configuration, without a host.
pub(crate) fn config(connection: &Connection, mode: TlsMode) -> Result<Config, DbError> {
    let properties = &connection.properties;
    let mut config = Config::new();
    // The user defaults to the process's account, and the database defaults to the user name.
    if let Some(user) = &connection.user {
        config.user(user);
    }
    if let Some(name) = &connection.url.name {
        config.dbname(name);
    }

    config
        .application_name(properties.get("ApplicationName").unwrap_or("towpath"))
        .connect_timeout(pgjdbc::connect_timeout(properties))
        .keepalives_idle(TCP_KEEPALIVE)
        .ssl_mode(match mode {
            TlsMode::Off => SslMode::Disable,
            TlsMode::Prefer => SslMode::Prefer,
            TlsMode::Require | TlsMode::VerifyAuthority | TlsMode::VerifyHost => SslMode::Require,
        });

    if let Some(options) = pgjdbc::server_options(properties) {
        config.options(options);
    }
    config.channel_binding(channel_binding(connection)?);
    // This shuffles the addresses of one host.
    if properties.flag("loadBalanceHosts") == Some(true) {
        config.load_balance_hosts(LoadBalanceHosts::Random);
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::from_url;

    fn connection(query: &str) -> Connection {
        from_url(&format!("jdbc:postgresql://h1,h2:5433/db?{query}"))
    }

    #[test]
    fn driver_ssl_properties_select_the_tls_mode() {
        for (query, expected) in [
            ("", TlsMode::Prefer),
            ("ssl=true", TlsMode::VerifyHost),
            ("ssl", TlsMode::VerifyHost),
            ("ssl=false", TlsMode::Prefer),
            (
                "ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory",
                TlsMode::Require,
            ),
            ("sslmode=disable", TlsMode::Off),
            ("sslrootcert=/ca.pem", TlsMode::VerifyAuthority),
            ("sslrootcert=/ca.pem&sslmode=prefer", TlsMode::Prefer),
            ("sslrootcert=system", TlsMode::VerifyHost),
            ("sslmode=require&ssl=true", TlsMode::Require),
            ("sslmode=verify-ca&sslrootcert=/ca.pem", TlsMode::VerifyAuthority),
        ] {
            assert_eq!(tls(&connection(query)).unwrap().mode, expected, "{query}");
        }
    }

    #[test]
    fn system_roots_are_not_read_from_a_file() {
        let settings = tls(&connection("sslmode=verify-full&sslrootcert=system")).unwrap();
        assert_eq!((settings.mode, settings.authority), (TlsMode::VerifyHost, None));
    }

    #[test]
    fn url_options_are_passed_to_the_client_config() {
        let connection =
            connection("user=app&currentSchema=my%20sales,public&options=-c%20x=1&connectTimeout=3");
        let config = config(&connection, TlsMode::Off).unwrap();
        assert_eq!(config.get_user(), Some("app"));
        assert_eq!(
            config.get_options(),
            Some("-c x=1 -c search_path=my\\ sales,public")
        );
        assert_eq!(config.get_connect_timeout(), Some(&Duration::from_secs(3)));
    }

    #[test]
    fn multi_host_and_connection_properties_are_applied_and_validated() {
        use TargetSessionAttrs::{Any, ReadOnly, ReadWrite};
        for (word, expected) in [
            ("any", (Any, None)),
            ("master", (ReadWrite, None)),
            ("secondary", (ReadOnly, None)),
            ("preferSlave", (ReadOnly, Some(Any))),
        ] {
            let found = servers(&connection(&format!("targetServerType={word}")));
            assert_eq!(found.unwrap(), expected, "{word}");
        }
        let balanced = connection("loadBalanceHosts=true&channelBinding=require&socketTimeout=7");
        let config = config(&balanced, TlsMode::Require).unwrap();
        assert_eq!(config.get_load_balance_hosts(), LoadBalanceHosts::Random);
        assert_eq!(config.get_channel_binding(), ChannelBinding::Require);
        assert_eq!(socket_timeout(&balanced), Some(Duration::from_secs(7)));
        for (property, wrong) in [("targetServerType", "nearest"), ("channelBinding", "perhaps")] {
            let mut connection = connection("");
            connection.properties.set(property, wrong);
            let error = check(&connection).unwrap_err().to_string();
            assert!(error.contains(property), "{error}");
        }
    }
}
