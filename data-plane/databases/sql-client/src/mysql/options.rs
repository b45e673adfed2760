//! Translates the properties of the MySQL and MariaDB Java drivers to client options.

use std::time::Duration;

use mysql_async::{Compression, Opts, OptsBuilder};
use towpath_database::mysql::options::session_variables;
use towpath_database::tls::TlsMode;
use towpath_java_time::zone::Zone;

use crate::connection::Connection;
use crate::error::DbError;
use crate::url::Host;

use super::encryption;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
pub const ZONE_PROPERTIES: [&str; 3] = ["timezone", "connectionTimeZone", "serverTimezone"];
const TCP_KEEPALIVE: Duration = Duration::from_secs(30);
/// The size of the prepared statement cache. Without a cache, the client would never close statements. Cached
/// statements stay valid after a schema change, because the server detects it.
const PREPARED_STATEMENTS: usize = 32;

/// How to handle the zero date `0000-00-00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZeroDates {
    Refuse,
    Null,
    /// Convert it to null, but reject a partly zero date, which would lose its other parts. The MariaDB driver's
    /// default.
    NullIfAllZero,
    /// Convert it to 0001-01-01.
    Round,
}

/// Driver properties that affect type mapping and table discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Behaviour {
    pub tiny_int_1_is_bit: bool,
    pub transformed_bit_is_boolean: bool,
    pub year_is_date: bool,
    pub zero_dates: ZeroDates,
    /// Whether to search only the URL's database when `catalog.pattern` is not set.
    pub only_current_database: bool,
}

impl Behaviour {
    pub fn from_connection(connection: &Connection) -> Self {
        let properties = &connection.properties;
        let zero_dates = properties.get("zeroDateTimeBehavior").unwrap_or_default();
        let zero_dates = match zero_dates.to_ascii_lowercase().replace('_', "").as_str() {
            "converttonull" => ZeroDates::Null,
            "round" => ZeroDates::Round,
            "" if connection.url.is_mariadb => ZeroDates::NullIfAllZero,
            _ => ZeroDates::Refuse,
        };
        let current = properties.any_flag(&["nullDatabaseMeansCurrent", "nullCatalogMeansCurrent"]);
        Self {
            tiny_int_1_is_bit: properties.flag("tinyInt1isBit").unwrap_or(true),
            transformed_bit_is_boolean: properties.flag("transformedBitIsBoolean").unwrap_or(false),
            year_is_date: properties.flag("yearIsDateType").unwrap_or(true),
            zero_dates,
            only_current_database: current.unwrap_or(true),
        }
    }
}

pub(crate) fn check(connection: &Connection) -> Result<(), DbError> {
    encryption::settings(connection)?;
    session_statements(connection).map(drop)
}

pub(crate) async fn opts(connection: &Connection, host: &Host) -> Result<Opts, DbError> {
    let is_compressed = connection.properties.flag("useCompression") == Some(true);
    let tls = encryption::settings(connection)?;
    let ssl = match tls.mode {
        TlsMode::Off => None,
        TlsMode::Prefer if host.is_socket() => None,
        _ if host.is_socket() => {
            return Err(DbError::Setting(
                "TLS cannot be used on a Unix socket; remove the TLS settings, or connect to a host and port"
                    .to_owned(),
            ));
        }
        _ => Some(encryption::opts(&tls).await?),
    };
    let password = connection
        .login_password()
        .await?
        .map(|password| password.expose().to_owned());

    let builder = OptsBuilder::default()
        .ip_or_hostname(host.name.as_str())
        .tcp_port(host.port)
        .socket(host.is_socket().then_some(host.name.as_str()))
        .user(connection.user.as_deref())
        .pass(password)
        .db_name(connection.url.name.as_deref())
        // Reverse the statements, because the client runs init statements in reverse order.
        .init(
            session_statements(connection)?
                .into_iter()
                .rev()
                .collect::<Vec<_>>(),
        )
        // Do not switch from TCP, because over a Unix socket the server would authenticate a different account.
        .prefer_socket(false)
        .tcp_keepalive(Some(TCP_KEEPALIVE))
        .stmt_cache_size(PREPARED_STATEMENTS)
        .compression(is_compressed.then(Compression::default))
        // Some authentication plugins send the password in cleartext, so allow them only over TLS.
        .enable_cleartext_plugin(ssl.is_some())
        .ssl_opts(ssl);
    Ok(builder.into())
}

pub(crate) fn connect_timeout(connection: &Connection) -> Duration {
    millis(connection, "connectTimeout").unwrap_or(CONNECT_TIMEOUT)
}

/// The timeout for each server response; `None` means no timeout.
pub(crate) fn socket_timeout(connection: &Connection) -> Option<Duration> {
    millis(connection, "socketTimeout")
}

/// Reads a timeout property. As in the Java drivers, 0 means no limit.
fn millis(connection: &Connection, name: &str) -> Option<Duration> {
    connection
        .properties
        .millis(name)
        .filter(|limit| !limit.is_zero())
}

/// Builds the statements that initialize a session: `sessionVariables`, and the time zone if one is forced.
fn session_statements(connection: &Connection) -> Result<Vec<String>, DbError> {
    let mut statements = session_variables(&connection.properties);
    let Some((property, zone)) = forced_zone(connection) else {
        return Ok(statements);
    };
    // Use an offset where possible: the server knows zone names only if its time zone tables are loaded.
    let zone = match Zone::parse(zone) {
        Some(Zone::Fixed(seconds)) => {
            let sign = if seconds < 0 { '-' } else { '+' };
            let minutes = seconds.unsigned_abs() / 60;
            format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
        }
        Some(Zone::Named(zone)) => zone.name().to_owned(),
        None => {
            return Err(DbError::Setting(format!(
                "the connection property `{property}` is `{zone}`, which is not a valid time zone; use a name such as \
                 `Europe/Berlin` or an offset such as `+02:00`"
            )));
        }
    };
    statements.push(format!("SET SESSION time_zone = '{zone}'"));
    Ok(statements)
}

/// Returns the property that forces a session time zone, and that zone.
fn forced_zone(connection: &Connection) -> Option<(&'static str, &str)> {
    const KEPT: [&str; 6] = ["", "LOCAL", "SERVER", "AUTO", "DISABLE", "DISABLED"];
    let properties = &connection.properties;
    let is_forced = properties.flag("forceConnectionTimeZoneToSession") == Some(true);
    let named = |names: &[&'static str]| {
        let mut named = names
            .iter()
            .filter_map(|name| Some((*name, properties.get(name)?)));
        named.find(|(_, zone)| !KEPT.iter().any(|kept| kept.eq_ignore_ascii_case(zone)))
    };
    let of_mariadb = named(&["timezone"]).filter(|_| connection.url.is_mariadb);
    of_mariadb.or_else(|| named(&["connectionTimeZone", "serverTimezone"]).filter(|_| is_forced))
}

/// Returns a warning if a time zone property such as `serverTimezone` has no effect because times are interpreted in
/// `db.timezone`. The Java connectors behave the same way.
pub fn property_warning(connection: &Connection, db_timezone: Zone) -> Option<String> {
    const SERVERS_OWN: [&str; 5] = ["", "LOCAL", "SERVER", "DISABLE", "DISABLED"];
    if forced_zone(connection).is_some() {
        return None;
    }
    let mut named = ZONE_PROPERTIES
        .iter()
        .filter_map(|name| Some((name, connection.properties.get(name)?)));
    let is_idle = |zone: &str| {
        let is_own = SERVERS_OWN.iter().any(|own| own.eq_ignore_ascii_case(zone));
        !is_own && Zone::parse(zone) != Some(db_timezone)
    };
    let (property, zone) = named.find(|(_, zone)| is_idle(zone))?;
    Some(format!(
        "the connection property `{property}` (`{zone}`) does not change how times are read; use `db.timezone` to set \
         the database's time zone"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::from_url;

    #[test]
    fn url_properties_set_session_variables_and_time_zone() {
        let url = "jdbc:mysql://h/db?sessionVariables=sql_mode='A,B',@@session.max_statement_time=5\
                   &connectionTimeZone=%2B02:00&forceConnectionTimeZoneToSession=true";
        let statements = session_statements(&from_url(url)).unwrap();
        assert_eq!(
            statements,
            [
                "SET SESSION sql_mode='A,B'",
                "SET SESSION max_statement_time=5",
                "SET SESSION time_zone = '+02:00'"
            ]
        );
    }

    #[test]
    fn session_time_zone_matches_the_jdbc_driver() {
        let zone = |url: &str| session_statements(&from_url(url)).unwrap().pop();
        for (url, expected) in [
            (
                "jdbc:mariadb://h/db?timezone=Europe/Berlin",
                Some("Europe/Berlin"),
            ),
            ("jdbc:mariadb://h/db?timezone=UTC", Some("+00:00")),
            ("jdbc:mariadb://h/db?timezone=disable", None),
            ("jdbc:mysql://h/db?timezone=UTC", None),
            ("jdbc:mysql://h/db?serverTimezone=UTC", None),
            (
                "jdbc:mysql://h/db?serverTimezone=GMT-3&forceConnectionTimeZoneToSession=true",
                Some("-03:00"),
            ),
        ] {
            let expected = expected.map(|zone| format!("SET SESSION time_zone = '{zone}'"));
            assert_eq!(zone(url), expected, "{url}");
        }

        let mut wrong = from_url("jdbc:mariadb://h/db");
        wrong.properties.set("timezone", "a'; DROP");
        let error = session_statements(&wrong).unwrap_err().to_string();
        assert!(error.contains("`timezone`"), "{error}");
    }

    #[test]
    fn ignored_time_zone_property_warns_only_if_the_zone_differs() {
        let property_warning = |url: &str| property_warning(&from_url(url), towpath_java_time::zone::UTC);
        for silent in [
            "jdbc:mysql://h/db",
            "jdbc:mysql://h/db?serverTimezone=UTC",
            "jdbc:mysql://h/db?connectionTimeZone=SERVER",
            "jdbc:mariadb://h/db?timezone=Europe/Berlin",
        ] {
            assert_eq!(property_warning(silent), None, "{silent}");
        }
        for (url, property) in [
            (
                "jdbc:mysql://h/db?serverTimezone=Europe/Berlin",
                "`serverTimezone`",
            ),
            ("jdbc:mariadb://h/db?timezone=auto", "`timezone`"),
        ] {
            assert!(
                property_warning(url).is_some_and(|text| text.contains(property)),
                "{url}"
            );
        }
    }

    #[test]
    fn driver_properties_control_type_and_zero_date_handling() {
        let behaviour = |query| Behaviour::from_connection(&from_url(&format!("jdbc:mysql://h/db?{query}")));
        let default = behaviour("");
        assert!(default.tiny_int_1_is_bit && default.year_is_date && !default.transformed_bit_is_boolean);
        assert_eq!(default.zero_dates, ZeroDates::Refuse);
        assert_eq!(
            behaviour("zeroDateTimeBehavior=CONVERT_TO_NULL").zero_dates,
            ZeroDates::Null
        );
        assert_eq!(
            behaviour("zeroDateTimeBehavior=convertToNull").zero_dates,
            ZeroDates::Null
        );
        assert_eq!(
            behaviour("zeroDateTimeBehavior=round").zero_dates,
            ZeroDates::Round
        );
        assert!(!behaviour("nullCatalogMeansCurrent=false").only_current_database);
    }
}
