//! Finds the worker's files that a setting names, directly or inside a JDBC URL or a JAAS configuration.

use towpath_key_stores::Login;
use towpath_types::{database_url, target};

/// The last segments of the keys, JDBC URL parameters and JAAS options that name a file, in lower case.
const FILE_NAMES: [&str; 9] = [
    "file",
    "filename",
    "keystore",
    "truststore",
    "keytab",
    "ticketcache",
    "serverrsapublickeyfile",
    "clientcertificatekeystoreurl",
    "trustcertificatekeystoreurl",
];
/// The database drivers' properties that take a file or inline PEM.
const PEM_NAMES: [&str; 5] = [
    "sslcert",
    "sslkey",
    "sslrootcert",
    "sslfactoryarg",
    "serversslcert",
];
const FILE_SUFFIXES: [&str; 3] = ["store.location", "credentials.path", "keytab.path"];

pub(super) fn named_files(key: &str, value: &str) -> Vec<String> {
    let mut paths = Vec::new();
    if names_file(key, value) || (key.ends_with("url") && strip_scheme(value, "file:").is_some()) {
        paths.push(value);
    } else if let Some(url) = strip_scheme(value, "jdbc:") {
        let (location, query) = url.split_once('?').unwrap_or((url, ""));
        paths.extend(strip_scheme(location, "sqlite:"));
        let parameters = query.split('&').filter_map(|parameter| parameter.split_once('='));
        // Treat a parameter with a URL-encoded name as a file, because the driver could decode the name to any
        // parameter.
        let files = parameters.filter(|(name, value)| names_file(name, value) || name.contains(['%', '+']));
        paths.extend(files.map(|(_, path)| path));
    } else if key == target::URL {
        paths.extend(database_url::file_path(value));
    }

    // A login that this parser rejects can be ignored, because no client would use it.
    let login = key
        .ends_with("jaas.config")
        .then(|| Login::parse(value).ok())
        .flatten();
    let options = login.iter().flat_map(|login| login.options_with(""));
    let files = options.filter(|(name, value)| names_file(name, value) || name.ends_with(".location"));
    paths.extend(files.map(|(_, path)| path));

    paths.retain(|path| !path.is_empty());
    let without_scheme = |path| {
        let local = strip_scheme(path, "file://").or_else(|| strip_scheme(path, "file:"));
        local.unwrap_or(path).to_owned()
    };
    paths.into_iter().map(without_scheme).collect()
}

fn names_file(key: &str, value: &str) -> bool {
    let key = key.trim().to_ascii_lowercase();
    let last = key.rsplit('.').next().unwrap_or_default();
    if PEM_NAMES.contains(&last) {
        return !value.starts_with("-----BEGIN") || value.contains("..");
    }
    FILE_NAMES.contains(&last) || FILE_SUFFIXES.iter().any(|suffix| key.ends_with(suffix))
}

pub(crate) fn strip_scheme<'a>(text: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}
