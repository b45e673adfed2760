//! Applies libpq's variables for the port and for TLS to a PostgreSQL URL that lacks those parts, as `psql` does.

use std::ffi::OsString;

use towpath_types::database_url::{DatabaseUrl, split_port};

use crate::passwords::with_parameter;

/// Where the connections to the databases are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    ThisProcess,
    Workers,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "PGSSLROOTCERT names a local file, but the workers make the connections; add `sslrootcert=PATH` to the URL, with the \
     certificate's path on the workers"
)]
pub(crate) struct LocalCertificateError;

/// Returns other URLs unchanged.
pub(crate) fn apply_variables(
    url: &str,
    client: Client,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<String, LocalCertificateError> {
    let lower_case = url.to_ascii_lowercase();
    let is_postgres = |url: &DatabaseUrl<'_>| url.scheme.trim_start_matches("jdbc:").starts_with("postgres");
    let Some(DatabaseUrl { hosts, query, .. }) = DatabaseUrl::parse(&lower_case).filter(is_postgres) else {
        return Ok(url.to_owned());
    };

    let parameter = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(key, value)| (key == name).then_some(value))
    };
    let missing = |name: &'static str, variable: &str| {
        let value = environment(variable).filter(|value| parameter(name).is_none() && !value.is_empty());
        value.map(|value| (name, value))
    };

    let host = parameter("host").unwrap_or(hosts);
    let is_socket = host.starts_with('/') || host.starts_with("%2f");
    let port = missing("port", "PGPORT").filter(|_| split_port(hosts, 0).1 == 0);
    let mode = missing("sslmode", "PGSSLMODE").filter(|_| !is_socket);
    let is_plain =
        parameter("sslmode") == Some("disable") || mode.as_ref().is_some_and(|(_, mode)| mode == "disable");
    let authority = missing("sslrootcert", "PGSSLROOTCERT").filter(|_| !is_socket && !is_plain);
    if client == Client::Workers && authority.as_ref().is_some_and(|(_, path)| path != "system") {
        return Err(LocalCertificateError);
    }

    let added = [port, mode, authority].into_iter().flatten();
    Ok(added.fold(url.to_owned(), |url, (name, value)| {
        with_parameter(&url, name, value.as_encoded_bytes())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(url: &str, client: Client, authority: &str) -> Option<String> {
        let pairs = [
            ("PGPORT", "6"),
            ("PGSSLMODE", "verify-full"),
            ("PGSSLROOTCERT", authority),
        ];
        let environment = |name: &str| Some(pairs.iter().find(|(key, _)| *key == name)?.1.into());
        Some(apply_variables(url, client, &environment).ok()?.replace(url, ""))
    }

    #[test]
    fn variable_applies_only_if_a_postgres_url_lacks_its_part() {
        for (url, expected) in [
            (
                "postgres://u:1@[::1]/d",
                "?port=6&sslmode=verify-full&sslrootcert=%2Fa%26b",
            ),
            ("jdbc:postgresql://h:5/d?sslMode=require", "&sslrootcert=%2Fa%26b"),
            ("postgresql://u@h/d?port=5&sslmode=require&sslrootcert=/ca", ""),
            ("postgresql://u@h:5/d?sslmode=disable", ""),
            ("postgresql://u@/d?host=/run/postgresql", "&port=6"),
            ("postgresql://u@%2Frun:5/d", ""),
            ("mysql://u@h/d", ""),
        ] {
            assert_eq!(
                added(url, Client::ThisProcess, "/a&b").unwrap(),
                expected,
                "{url}"
            );
        }
    }

    #[test]
    fn local_certificate_is_not_passed_to_workers() {
        for (url, authority, expected) in [
            ("postgres://u@h:5/d", "/ca", None),
            (
                "postgres://u@h:5/d?sslrootcert=/worker/ca",
                "/ca",
                Some("&sslmode=verify-full"),
            ),
            (
                "postgres://u@h:5/d",
                "system",
                Some("?sslmode=verify-full&sslrootcert=system"),
            ),
        ] {
            assert_eq!(
                added(url, Client::Workers, authority).as_deref(),
                expected,
                "{url}"
            );
        }
    }
}
