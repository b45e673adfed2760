//! Requests to the schema registry: which address is asked, how it is logged in to, what is tried again at once, and what
//! sort of thing went wrong.

mod authorization;
mod build;
mod redirect;
mod trouble;

pub(crate) use trouble::Trouble;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::Rng;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use reqwest::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;
use towpath_connect::Result;
use url::Url;

use self::authorization::Authorization;
use crate::settings::Connection;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// Registries accept schemas of a megabyte or so; with references resolved they may have more.
const LONGEST_ANSWER: usize = 32 << 20;

/// One request.
#[derive(Clone, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    /// The parts of the path, which may hold any characters.
    pub(crate) path: &'a [&'a str],
    pub(crate) query: &'a [(&'a str, &'a str)],
    /// JSON; empty: none.
    pub(crate) body: &'a str,
}

impl<'a> Request<'a> {
    pub(crate) fn get(path: &'a [&'a str], query: &'a [(&'a str, &'a str)]) -> Self {
        Self {
            method: Method::GET,
            path,
            query,
            body: "",
        }
    }
}

/// A client for all requests of a converter. Connections are shared and kept open.
#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    connection: Connection,
    authorization: Authorization,
    /// The URL that answered last.
    current: AtomicUsize,
}

impl Client {
    /// # Errors
    /// `Config` when the TLS, proxy or header settings cannot be used.
    pub(crate) fn new(connection: Connection) -> Result<Self> {
        let first = if connection.begins_anywhere {
            rand::rng().random_range(0..connection.urls.len().max(1))
        } else {
            0
        };
        Ok(Self {
            http: build::http(&connection)?,
            authorization: Authorization::new(connection.login.clone()),
            connection,
            current: AtomicUsize::new(first),
        })
    }

    /// Asks one address after the other until one answers, and all of them again after a wait, as often as `max.retries`
    /// says.
    ///
    /// # Errors
    /// What the last one had.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: Request<'_>) -> Result<T, Trouble> {
        let mut longest_wait = self.connection.first_wait;
        let mut tries = self.connection.max_retries;
        let mut has_new_token = false;
        loop {
            let trouble = match self.ask_each(&request).await {
                Err(trouble) if trouble.is_away() => trouble,
                // The token may have ended just now, or the registry's clock is ahead.
                Err(trouble) if trouble.is_login() && self.authorization.is_renewed() && !has_new_token => {
                    has_new_token = true;
                    continue;
                }
                outcome => return outcome,
            };
            if tries == 0 {
                return Err(trouble);
            }
            tries -= 1;
            let limit = longest_wait.min(self.connection.longest_wait);
            // Many tasks lose the registry at the same moment; they should not come back at the same moment.
            let share = rand::rng().random_range(0.0..=1.0);
            tokio::time::sleep(limit.mul_f64(share)).await;
            longest_wait = longest_wait.saturating_mul(2).min(Duration::from_secs(86_400));
        }
    }

    /// Whether this is Apicurio Registry, going by where it serves Confluent's API.
    pub(crate) fn is_apicurio(&self) -> bool {
        let mut urls = self.connection.urls.iter();
        urls.all(|url| url.path().contains("/apis/ccompat/"))
    }

    /// Waits before something is asked for again that should be there. `false`: `max.retries` does not allow that.
    pub(crate) async fn waits_again(&self) -> bool {
        let may = self.connection.max_retries > 0;
        if may {
            tokio::time::sleep(self.connection.first_wait / 2).await;
        }
        may
    }

    async fn ask_each<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T, Trouble> {
        let count = self.connection.urls.len();
        let first = self.current.load(Ordering::Relaxed);
        let mut outcome = Err(Trouble::Unusable("has no address".to_owned()));
        for turn in 0..count {
            let index = first.wrapping_add(turn) % count;
            outcome = self.ask_at(index, request).await;
            match &outcome {
                Err(trouble) if trouble.is_away() => {}
                Ok(_) | Err(_) => {
                    self.current.store(index, Ordering::Relaxed);
                    break;
                }
            }
        }
        outcome
    }

    async fn ask_at<T: DeserializeOwned>(&self, index: usize, request: &Request<'_>) -> Result<T, Trouble> {
        let base = &self.connection.urls[index];
        let response = self.send(index, request).await?;
        let status = response.status();
        let body = read(base, response).await?;
        if status == StatusCode::UNAUTHORIZED {
            self.authorization.forget().await;
        }
        if !status.is_success() || status == StatusCode::NO_CONTENT {
            return Err(Trouble::answered(base, status, &body).of_registry(base));
        }
        serde_json::from_slice(&body).map_err(|cause| {
            Trouble::Unusable(format!(
                "gave an answer that is none of a schema registry ({cause}); check the path in `schema.registry.url`"
            ))
        })
    }

    /// Sends a request to the URL of this index, and repeats it wherever a redirect points.
    async fn send(&self, index: usize, request: &Request<'_>) -> Result<Response, Trouble> {
        let base = &self.connection.urls[index];
        let authorization = self.authorization.of(index, &self.http).await?;
        let has_secrets = authorization.is_some() || !self.connection.headers.is_empty();
        let mut url = address(base, request)?;
        for _ in 0..=redirect::MAX_REDIRECTS {
            let mut builder = self
                .http
                .request(request.method.clone(), url)
                .header(ACCEPT, MEDIA_TYPE)
                .timeout(self.read_timeout());
            if let Some(authorization) = &authorization {
                builder = builder.header(AUTHORIZATION, authorization);
            }
            if !request.body.is_empty() {
                builder = builder
                    .header(CONTENT_TYPE, MEDIA_TYPE)
                    .body(request.body.to_owned());
            }
            let response = builder.send().await.map_err(|error| Trouble::of(base, error))?;
            let Some(target) = redirect::target(&response) else {
                return Ok(response);
            };
            redirect::check(response.url(), &target, has_secrets)?;
            url = target;
        }
        Err(Trouble::Unusable(format!(
            "at {base} redirects more than {} times; check `schema.registry.url`",
            redirect::MAX_REDIRECTS
        )))
    }

    /// 0 is Java's "no limit".
    fn read_timeout(&self) -> Duration {
        match self.connection.read_timeout {
            Duration::ZERO => Duration::from_secs(86_400),
            timeout => timeout.saturating_add(self.connection.connect_timeout),
        }
    }
}

fn address(base: &Url, request: &Request<'_>) -> Result<Url, Trouble> {
    let mut url = base.clone();
    url.path_segments_mut()
        .map_err(|()| Trouble::Unusable("has no path".to_owned()))?
        .pop_if_empty()
        .extend(request.path);
    if !request.query.is_empty() {
        url.query_pairs_mut().extend_pairs(request.query);
    }
    Ok(url)
}

/// The body, unless it is longer than any sensible answer.
async fn read(base: &Url, mut response: Response) -> Result<Vec<u8>, Trouble> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| Trouble::of(base, error))? {
        if body.len() + chunk.len() > LONGEST_ANSWER {
            return Err(Trouble::Unusable(format!(
                "gave an answer of more than {LONGEST_ANSWER} bytes"
            )));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
