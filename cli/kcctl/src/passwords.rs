//! Completes the URLs of `--from` and `--to` from the local environment, as `psql` and `mysql` would.
//!
//! - `towpath replicate` passes each URL through [`resolve_variables`], and then through [`complete`].
//! - `kcctl replicate` leaves `${env:NAME}` to the workers. It calls [`complete`] only after the checks could not log
//!   in, so that a cluster never stores a local password that it does not need.
//!
//! This module does not validate URLs. The server does.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use towpath_config_files::text;
use towpath_types::database_url::{DatabaseUrl, split_port};

use crate::printer::Printer;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

type Environment<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// A URL with a local password. It has no `Debug`, because of that password.
pub(crate) struct Completed {
    pub(crate) url: String,
    /// The variable or file that had the password, for a note.
    pub(crate) origin: String,
}

#[derive(Debug, thiserror::Error)]
#[error("a URL refers to the environment variable `{0}`, which is not set or not UTF-8; export it")]
pub struct VariableError(String);

#[derive(Debug, thiserror::Error)]
#[error("the password file {} is ignored: {reason}", path.display())]
struct PasswordFileError {
    path: PathBuf,
    reason: io::Error,
}

/// Replaces each `${env:NAME}` with its percent-encoded value. A reference that starts the URL, such as
/// `${env:DATABASE_URL}`, is not encoded.
pub fn resolve_variables(url: &str) -> Result<String, VariableError> {
    resolve_from(url, &crate::config::variable)
}

/// Adds the password from `PGPASSWORD`, `PGPASSFILE` or `~/.pgpass`, or from `MYSQL_PWD`, and warns of an ignored file.
/// Returns `None` if there is none, or if the URL has a password, uses IAM or is not for a database.
pub(crate) fn complete(printer: &Printer, url: &str) -> Option<Completed> {
    complete_from(url, &crate::config::variable).unwrap_or_else(|error| {
        printer.warning(&error.to_string());
        None
    })
}

/// Returns the password for a stored source, taken from `given`, which may be empty, or from the environment.
pub fn for_removal(printer: &Printer, given: &str, stored_url: &str, user: &str) -> Option<String> {
    let stored = format!("{stored_url}?user={}", percent_encode(user.as_bytes(), ENCODED));
    let url = if given.is_empty() { &stored } else { given };
    if Login::parse(url).map(|login| login.key) != Login::parse(&stored).map(|login| login.key) {
        printer.warning("`--remove` ignores `--from`, because its address or user is not the stored one");
        return None;
    }
    let password = |url: &str| Login::parse(url)?.password;
    password(url).or_else(|| password(&complete(printer, url)?.url))
}

pub(crate) fn with_parameter(url: &str, name: &str, value: &[u8]) -> String {
    let url = url.trim_end_matches(['?', '&']);
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{name}={}", percent_encode(value, ENCODED))
}

fn resolve_from(url: &str, environment: Environment<'_>) -> Result<String, VariableError> {
    let mut resolved = String::new();
    let mut rest = url;
    while let Some((before, reference)) = rest.split_once("${env:")
        && let Some((name, after)) = reference.split_once('}')
    {
        let value = environment(name).and_then(|value| value.into_string().ok());
        let value = value.ok_or_else(|| VariableError(name.to_owned()))?;
        resolved += before;
        if resolved.is_empty() {
            resolved = value;
        } else {
            resolved.extend(percent_encode(value.as_bytes(), ENCODED));
        }
        rest = after;
    }
    Ok(resolved + rest)
}

fn complete_from(url: &str, environment: Environment<'_>) -> Result<Option<Completed>, PasswordFileError> {
    let Some(login) = Login::without_password(url) else {
        return Ok(None);
    };

    let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
    let completed = |password: &[u8], origin: String| Completed {
        url: with_parameter(url, "password", password),
        origin,
    };

    let name = if login.is_postgres {
        "PGPASSWORD"
    } else {
        "MYSQL_PWD"
    };
    if let Some(password) = variable(name) {
        return Ok(Some(completed(password.as_encoded_bytes(), name.to_owned())));
    }

    let default = || Some(Path::new(&variable("HOME")?).join(".pgpass"));
    let path = variable("PGPASSFILE").map(PathBuf::from).or_else(default);
    let Some(path) = path.filter(|_| login.is_postgres) else {
        return Ok(None);
    };
    match read_private(&path) {
        Ok(file) => Ok(find_password(&file, &login.key)
            .map(|password| completed(password.as_bytes(), path.display().to_string()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound && variable("PGPASSFILE").is_none() => Ok(None),
        Err(reason) => Err(PasswordFileError { path, reason }),
    }
}

struct Login {
    is_postgres: bool,
    /// The host, port, database and user, as in a line of `.pgpass`.
    key: [String; 4],
    password: Option<String>,
}

impl Login {
    fn without_password(url: &str) -> Option<Self> {
        Self::parse(url).filter(|login| login.password.is_none())
    }

    /// Returns `None` for a URL that uses IAM or is not for a database.
    fn parse(url: &str) -> Option<Self> {
        let url = DatabaseUrl::parse(url).filter(|url| !url.path.is_empty())?;
        let is_postgres = match url.scheme.to_ascii_lowercase().trim_start_matches("jdbc:") {
            "postgresql" | "postgres" => true,
            "mysql" | "mariadb" => false,
            _ => return None,
        };

        let (user, password) = url.login.split_once(':').unwrap_or((url.login, ""));
        let parameter = |name: &str| {
            let mut pairs = url.query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value))
        };

        let logins = ["auth", "wrapperPlugins"];
        if logins.into_iter().any(|name| parameter(name).is_some()) {
            return None;
        }

        let default_port = if is_postgres { 5432 } else { 3306 };
        let (host, port) = split_port(url.hosts, default_port);
        let host = parameter("host").or(parameter("socket")).unwrap_or(host);
        let port = parameter("port").map_or_else(|| port.to_string(), str::to_owned);
        let user = parameter("user").unwrap_or(user);
        let key = [host.trim_matches(['[', ']']), &port, url.path, user];
        let password = parameter("password").or((!password.is_empty()).then_some(password));
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        Some(Self {
            is_postgres,
            key: key.map(decode),
            password: password.map(decode),
        })
    }
}

fn read_private(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if metadata.permissions().mode() & 0o077 != 0 {
        return Err(io::Error::other("other users have access; run `chmod 600` on it"));
    }
    std::fs::read(path)
}

/// Finds the login's password in a `.pgpass` file. As in libpq, the first matching line decides, even if its password
/// is empty.
fn find_password(file: &[u8], key: &[String; 4]) -> Option<String> {
    let password = text::lines(file)
        .flatten()
        .filter(|line| !line.starts_with('#'))
        .find_map(|line| {
            let mut rest = line.trim_end_matches('\r');
            for wanted in key {
                rest = rest.strip_prefix("*:").or_else(|| strip_field(rest, wanted))?;
            }
            Some(unescape(rest))
        });
    password.filter(|password| !password.is_empty())
}

/// Strips a field that matches `wanted` from the start of a `.pgpass` line. Like libpq, this also accepts the unescaped
/// colons of an IPv6 address.
fn strip_field<'a>(mut line: &'a str, wanted: &str) -> Option<&'a str> {
    for c in wanted.chars() {
        line = line.strip_prefix('\\').unwrap_or(line).strip_prefix(c)?;
    }
    line.strip_prefix(':')
}

fn unescape(field: &str) -> String {
    let mut chars = field.chars();
    let next = || match chars.next()? {
        ':' => None,
        '\\' => chars.next().or(Some('\\')),
        c => Some(c),
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests;
