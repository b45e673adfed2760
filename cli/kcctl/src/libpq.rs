//! Applies libpq's variables for the port and for TLS to a PostgreSQL URL that lacks those parts, as `psql` does.

use std::ffi::OsString;
use std::path::Path;

use towpath_types::database_url::{DatabaseUrl, split_port};

use crate::passwords::with_parameter;

/// Where the connections to the databases are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    ThisProcess,
    Workers,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LibpqError {
    #[error(
        "{0} names a local file, but the workers make the connections; add `{1}=PATH` to the URL, with the file's path on \
         the workers"
    )]
    LocalFile(&'static str, &'static str),
    #[error(
        "PGSERVICE is set, but service files are not read, and this one may require TLS; unset PGSERVICE, and write the \
         service's parameters in the URL"
    )]
    Service,
    #[error(
        "PGREQUIREAUTH is set, but its check is not supported; unset it, and use `sslmode=verify-full` or `channel_binding=require`"
    )]
    RequiredAuthentication,
}

/// The variables that name files, with their parameters.
const FILES: [(&str, &str); 3] = [
    ("PGSSLROOTCERT", AUTHORITY),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
];
const AUTHORITY: &str = "sslrootcert";
const MODE: &str = "sslmode";
const SYSTEM: &str = "system";

/// Returns other URLs unchanged.
pub(crate) fn apply_variables(
    url: &str,
    client: Client,
    environment: &dyn Fn(&str) -> Option<OsString>,
) -> Result<String, LibpqError> {
    let lower_case = url.to_ascii_lowercase();
    let is_postgres = |url: &DatabaseUrl<'_>| url.scheme.trim_start_matches("jdbc:").starts_with("postgres");
    let Some(DatabaseUrl { hosts, query, .. }) = DatabaseUrl::parse(&lower_case).filter(is_postgres) else {
        return Ok(url.to_owned());
    };

    let written = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(key, value)| (key == name).then_some(value))
    };
    let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
    let missing = |name: &'static str, from: &str| {
        let value = variable(from).filter(|_| written(name).is_none());
        value.map(|value| (name, value))
    };
    let effective = |name, from| written(name).map(OsString::from).or_else(|| variable(from));

    if variable("PGREQUIREAUTH").is_some() {
        return Err(LibpqError::RequiredAuthentication);
    }

    let mut added = Vec::from_iter(missing("port", "PGPORT").filter(|_| split_port(hosts, 0).1 == 0));
    let host = written("host").unwrap_or(hosts);
    if host.starts_with('/') || host.starts_with("%2f") {
        return Ok(with_parameters(url, added));
    }
    if variable("PGSERVICE").is_some() && written(MODE).is_none() {
        return Err(LibpqError::Service);
    }

    added.extend(missing(MODE, "PGSSLMODE"));
    added.extend(
        missing("channel_binding", "PGCHANNELBINDING").filter(|_| written("channelbinding").is_none()),
    );
    let mode = effective(MODE, "PGSSLMODE").unwrap_or_default();
    if mode == "disable" {
        return Ok(with_parameters(url, added));
    }

    for (from, name) in FILES {
        let file = missing(name, from);
        if client == Client::Workers && file.as_ref().is_some_and(|(_, path)| path != SYSTEM) {
            return Err(LibpqError::LocalFile(from, name));
        }
        added.extend(file);
    }

    let mut authority = effective(AUTHORITY, "PGSSLROOTCERT");
    let needs_tls = mode == "require" || mode == "verify-ca" || mode == "verify-full";
    if authority.is_none() && needs_tls && client == Client::ThisProcess {
        let default = variable("HOME").map(|home| Path::new(&home).join(".postgresql/root.crt"));
        authority = default.filter(|path| path.is_file()).map(OsString::from);
        added.extend(authority.clone().map(|path| (AUTHORITY, path)));
    }

    // With an authority, libpq verifies the server in these modes too. Anyone can get a certificate from one of the
    // system's authorities, so those prove nothing without the host name.
    let stricter = match authority {
        Some(authority) if authority == SYSTEM && needs_tls => Some("verify-full"),
        Some(_) if mode == "require" => Some("verify-ca"),
        _ => None,
    };
    let url = with_parameters(url, added);
    Ok(stricter.map_or_else(|| url.clone(), |mode| with_mode(&url, mode)))
}

fn with_parameters(url: &str, added: Vec<(&str, OsString)>) -> String {
    added.into_iter().fold(url.to_owned(), |url, (name, value)| {
        with_parameter(&url, name, value.as_encoded_bytes())
    })
}

/// Replaces the mode of a URL that has one.
fn with_mode(url: &str, mode: &str) -> String {
    let (start, query) = url.rsplit_once('?').unwrap_or((url, ""));
    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((key, _)) if key.eq_ignore_ascii_case(MODE) => format!("{key}={mode}"),
        _ => pair.to_owned(),
    });
    format!("{start}?{}", Vec::from_iter(pairs).join("&"))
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
            (
                "jdbc:postgresql://h:5/d?sslMode=verify-ca",
                "&sslrootcert=%2Fa%26b",
            ),
            ("postgresql://u@h/d?port=5&sslmode=verify-ca&sslrootcert=/ca", ""),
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

    #[test]
    fn connection_is_no_weaker_than_that_of_psql() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".postgresql")).unwrap();
        std::fs::write(home.path().join(".postgresql/root.crt"), "").unwrap();
        let home = home.path().to_str().unwrap();

        for (query, variable, expected) in [
            ("sslmode=require", ("", ""), Ok("sslmode=require")),
            (
                "sslMode=require&sslrootcert=ca",
                ("", ""),
                Ok("sslMode=verify-ca&sslrootcert=ca"),
            ),
            (
                "sslrootcert=ca",
                ("PGSSLMODE", "require"),
                Ok("sslrootcert=ca&sslmode=verify-ca"),
            ),
            (
                "sslmode=verify-ca",
                ("PGSSLROOTCERT", "system"),
                Ok("sslmode=verify-full&sslrootcert=system"),
            ),
            (
                "sslmode=require",
                ("HOME", home),
                Ok("sslmode=verify-ca&sslrootcert=root.crt"),
            ),
            ("sslmode=prefer", ("HOME", home), Ok("sslmode=prefer")),
            (
                "user=u",
                ("PGCHANNELBINDING", "require"),
                Ok("user=u&channel_binding=require"),
            ),
            ("user=u", ("PGSSLCERT", "own"), Ok("user=u&sslcert=own")),
            ("user=u", ("PGSERVICE", "prod"), Err(LibpqError::Service)),
        ] {
            let environment = |name: &str| (name == variable.0).then(|| variable.1.into());
            let url = apply_variables(
                &format!("postgres://h/d?{query}"),
                Client::ThisProcess,
                &environment,
            );

            let without_folders = |url: String| {
                let (start, path) = url.split_once("%2F").unwrap_or((&url, ""));
                format!(
                    "{start}{}",
                    path.rsplit("%2F").next().unwrap().replace("%2E", ".")
                )
            };
            let expected = expected.map(|query| format!("postgres://h/d?{query}"));
            assert_eq!(url.map(without_folders), expected, "{variable:?}");
        }
    }
}
