//! The credentials of requests. Without any, kcctl reads the token of a `towpath replicate` on this machine.

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::io::read_to_string;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderValue};
use percent_encoding::percent_decode;
use towpath_rest::{TOKEN_FILE, TOKEN_FILE_HEADER};
use url::{Host, Url};

use super::ApiError;
use crate::target::{Target, bearer};

#[derive(Clone)]
pub(super) struct Login {
    authorization: Arc<OnceLock<HeaderValue>>,
    /// The server's port, if the server is on this machine.
    local_port: Option<u16>,
}

impl Login {
    pub(super) fn new(target: &Target) -> Self {
        Self {
            authorization: Arc::new(
                target
                    .authorization
                    .clone()
                    .map(OnceLock::from)
                    .unwrap_or_default(),
            ),
            local_port: local_port(&target.url).filter(|_| target.urls().count() == 1),
        }
    }

    /// Sends a request, and repeats it once if the server asks for a token that this user can read.
    pub(super) async fn send<T>(
        &self,
        request: impl AsyncFn(Option<&HeaderValue>) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let mut authorization = self.authorization.get();
        loop {
            let result = request(authorization).await;
            let token = match (&result, self.local_port, authorization) {
                (Err(ApiError::NeedsToken { file }), Some(port), None) => read_token(file, port),
                _ => None,
            };
            let Some(token) = token else { return result };
            authorization = Some(self.authorization.get_or_init(|| token));
        }
    }
}

/// Returns the error of a response that asks for a token.
pub(super) fn token_request(headers: &HeaderMap) -> Option<ApiError> {
    let path = percent_decode(headers.get(TOKEN_FILE_HEADER)?.as_bytes());
    let file = PathBuf::from(OsString::from_vec(path.collect()));
    Some(ApiError::NeedsToken { file })
}

fn local_port(url: &Url) -> Option<u16> {
    // The hosts of `grpc://` URLs are not parsed as addresses.
    let is_local = match Host::parse(url.host_str()?).ok()? {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    };
    url.port_or_known_default().filter(|_| is_local)
}

/// Any server could name a file, so the file must show that its own process listens on this port now.
fn read_token(path: &Path, port: u16) -> Option<HeaderValue> {
    if !path.ends_with(TOKEN_FILE) || !path.is_file() {
        return None;
    }
    let file = File::open(path).ok()?;
    let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));

    let text = read_to_string(file).ok()?;
    let (token, ports) = text.split_once('\n')?;
    let has_port = ports.split_whitespace().any(|listed| listed.parse() == Ok(port));
    bearer(TOKEN_FILE, token).ok().filter(|_| is_running && has_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_only_for_a_port_of_its_running_process() {
        let folder = tempfile::tempdir().unwrap();
        let [own, other] = [TOKEN_FILE, "id_rsa"].map(|name| {
            let path = folder.path().join(name);
            std::fs::write(&path, "secret\n8083 7083\n").unwrap();
            let process = File::open(&path).unwrap();
            process.lock().unwrap();
            (path, process)
        });

        assert_eq!(read_token(&own.0, 7083).unwrap(), "Bearer secret");
        assert_eq!(read_token(&own.0, 808), None);
        assert_eq!(read_token(&other.0, 8083), None);
        own.1.unlock().unwrap();
        assert_eq!(read_token(&own.0, 8083), None);
    }

    #[test]
    fn only_loopback_servers_are_local() {
        for (url, port) in [
            ("http://localhost:8083", Some(8083)),
            ("grpc://127.0.0.1:7083", Some(7083)),
            ("http://[::1]", Some(80)),
            ("http://localhost.example:8083", None),
            ("grpc://192.0.2.1:7083", None),
        ] {
            assert_eq!(local_port(&url.parse().unwrap()), port, "{url}");
        }
    }
}
