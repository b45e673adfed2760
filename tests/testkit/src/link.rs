//! A connection to a server that a test can cut, restore and delay, using Toxiproxy.

use std::time::Duration;

use reqwest::Client;
use serde_json::{Value as Json, json};

use crate::services::Services;

/// A proxy port in front of a server. It exists until Toxiproxy exits.
#[derive(Debug)]
pub struct Link {
    /// `host:port` to connect to.
    pub address: String,
    url: String,
    http: Client,
}

impl Link {
    /// A link to `server`, as `host:port`. The services must include [`crate::services::Service::Toxiproxy`].
    pub async fn to(server: &str, services: &Services) -> Result<Self, reqwest::Error> {
        Self::at("127.0.0.1:0", server, services).await
    }

    /// Like [`Link::to`], for a server that must know the link's `address` when it starts.
    pub async fn at(address: &str, server: &str, services: &Services) -> Result<Self, reqwest::Error> {
        let http = crate::http::client();
        let proxies = format!("{}/proxies", services.toxiproxy_url());
        let name = format!("link-{:016x}", rand::random::<u64>());
        let wanted = json!({"name": name, "listen": address, "upstream": server, "enabled": true});
        let answer = http.post(&proxies).json(&wanted).send().await?;
        let made: Json = answer.error_for_status()?.json().await?;
        Ok(Self {
            address: made["listen"].as_str().unwrap_or_default().to_owned(),
            url: format!("{proxies}/{name}"),
            http,
        })
    }

    /// Closes all connections and refuses new ones.
    pub async fn cut(&self) -> Result<(), reqwest::Error> {
        self.set(false).await
    }

    pub async fn restore(&self) -> Result<(), reqwest::Error> {
        self.set(true).await
    }

    /// Delays each direction by half of `round_trip`, in whole milliseconds. Replaces an earlier delay.
    pub async fn delay(&self, round_trip: Duration) -> Result<(), reqwest::Error> {
        let latency = u64::try_from(round_trip.as_millis() / 2).unwrap_or(u64::MAX);
        for stream in ["upstream", "downstream"] {
            // Ignore the status, which is 404 if there is no earlier delay.
            self.http
                .delete(format!("{}/toxics/{stream}", self.url))
                .send()
                .await?;
            let toxic = json!({"name": stream, "type": "latency", "stream": stream, "attributes": {"latency": latency}});
            let request = self.http.post(format!("{}/toxics", self.url)).json(&toxic);
            request.send().await?.error_for_status()?;
        }
        Ok(())
    }

    /// Discards everything that the server sends, without closing any connection.
    pub async fn freeze(&self) -> Result<(), reqwest::Error> {
        self.discard("downstream").await
    }

    /// Like [`Link::freeze`], but discards everything that the client sends.
    pub async fn freeze_client(&self) -> Result<(), reqwest::Error> {
        self.discard("upstream").await
    }

    async fn discard(&self, stream: &str) -> Result<(), reqwest::Error> {
        let toxic =
            json!({"name": "frozen", "type": "timeout", "stream": stream, "attributes": {"timeout": 0}});
        let request = self.http.post(format!("{}/toxics", self.url)).json(&toxic);
        request.send().await?.error_for_status().map(drop)
    }

    /// Ends a [`Link::freeze`], and closes the connections that it affected.
    pub async fn thaw(&self) -> Result<(), reqwest::Error> {
        let request = self.http.delete(format!("{}/toxics/frozen", self.url));
        request.send().await?.error_for_status().map(drop)
    }

    async fn set(&self, enabled: bool) -> Result<(), reqwest::Error> {
        let request = self.http.post(&self.url).json(&json!({"enabled": enabled}));
        request.send().await?.error_for_status()?;
        Ok(())
    }
}
