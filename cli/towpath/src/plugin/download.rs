//! Downloads files over HTTP, through the proxy that the environment names.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use reqwest::redirect::{Action, Attempt, Policy};
use reqwest::{Client, Response, StatusCode, Url};
use towpath_transport::{ClientAuth, PemFiles};

use super::checksum::{Algorithm, Checksum};
use super::error::{InstallError, OnPath as _};
use crate::printer::Printer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a server may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REDIRECTS: usize = 10;
const MAX_FILE_BYTES: u64 = 2 << 30;
/// The size limit for checksum files and Maven's version lists.
const MAX_TEXT_BYTES: u64 = 4 << 20;

pub(super) struct Downloader(Client);

impl Downloader {
    pub(super) fn new() -> Result<Self, InstallError> {
        let tls = PemFiles::default().load(ClientAuth::None)?;
        let builder = Client::builder()
            .tls_backend_preconfigured(tls.client_config())
            .user_agent(concat!("towpath/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .redirect(Policy::custom(redirect))
            .referer(false)
            // Disable gzip decoding, which would change the checksum. Some servers declare a tarball's compression as
            // its content encoding.
            .no_gzip();
        builder.build().map(Self).map_err(InstallError::Client)
    }

    /// Writes the content to `file`. Returns `false` if the server does not have it.
    pub(super) async fn save(
        &self,
        url: &Url,
        file: &Path,
        printer: &mut Printer,
    ) -> Result<bool, InstallError> {
        let Some(response) = self.get(url).await? else {
            return Ok(false);
        };
        printer.line(&format!("Downloading {}", shown(url)));
        let mut out = File::create(file).on_path("create", file)?;
        read_body(url, response, MAX_FILE_BYTES, |bytes| {
            out.write_all(bytes).on_path("write", file)
        })
        .await?;
        Ok(true)
    }

    /// Returns `None` if the server does not have the file.
    pub(super) async fn text(&self, url: &Url) -> Result<Option<String>, InstallError> {
        let Some(response) = self.get(url).await? else {
            return Ok(None);
        };
        let mut body = Vec::new();
        let append = |bytes: &[u8]| {
            body.extend_from_slice(bytes);
            Ok(())
        };
        read_body(url, response, MAX_TEXT_BYTES, append).await?;
        Ok(Some(String::from_utf8_lossy(&body).into_owned()))
    }

    /// Returns the strongest checksum that is published in a file next to `url`. Fails only if a request failed and no
    /// other request found a checksum.
    pub(super) async fn published_checksum(&self, url: &Url) -> Result<Option<Checksum>, InstallError> {
        let mut outcome = Ok(None);
        for algorithm in Algorithm::ALL {
            let mut sidecar = url.clone();
            sidecar.set_path(&format!("{}.{}", url.path(), algorithm.name()));
            match self.text(&sidecar).await {
                Ok(text) => {
                    if let Some(found) = text.and_then(|text| Checksum::from_published(algorithm, &text)) {
                        return Ok(Some(found));
                    }
                }
                // Some repositories respond with 403 for a missing file.
                Err(InstallError::Status {
                    status: StatusCode::FORBIDDEN,
                    ..
                }) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    async fn get(&self, url: &Url) -> Result<Option<Response>, InstallError> {
        let response = self.0.get(url.clone()).send().await;
        let response = response.map_err(|error| download_error(url, error))?;
        match response.status() {
            StatusCode::OK => Ok(Some(response)),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(InstallError::Status {
                url: shown(url),
                status,
            }),
        }
    }
}

/// Returns the URL without the parts that can hold credentials: the user information and the query.
pub(super) fn shown(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

fn redirect(attempt: Attempt<'_>) -> Action {
    let was_secure = attempt.previous().iter().any(|url| url.scheme() == "https");
    if attempt.previous().len() > MAX_REDIRECTS {
        attempt.error("too many redirects")
    } else if was_secure && attempt.url().scheme() != "https" {
        attempt.error("the server redirects from https to an unencrypted URL")
    } else {
        attempt.follow()
    }
}

async fn read_body(
    url: &Url,
    mut response: Response,
    limit: u64,
    mut write: impl FnMut(&[u8]) -> Result<(), InstallError>,
) -> Result<(), InstallError> {
    let mut bytes = 0;
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| download_error(url, error))?
    {
        bytes += chunk.len() as u64;
        if bytes > limit {
            return Err(InstallError::TooLarge {
                url: shown(url),
                limit,
            });
        }
        write(&chunk)?;
    }
    Ok(())
}

fn download_error(url: &Url, error: reqwest::Error) -> InstallError {
    InstallError::Download {
        url: shown(url),
        source: error.without_url(),
    }
}
