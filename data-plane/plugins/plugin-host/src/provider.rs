//! Config providers that run in the plugin host process.

use std::collections::BTreeSet;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use towpath_builtins::config_providers::{ConfigData, ConfigProvider};
use towpath_connect::{ConfigMap, ConnectorError, Result};

use crate::HostedPlugin;
use crate::failure;
use crate::link::{self, Frame};
use crate::messages::{FromHost, PluginSpec, ToHost};

/// A config provider from the worker configuration.
#[derive(Debug)]
pub(crate) struct HostedConfigProvider {
    plugin: HostedPlugin,
    params: ConfigMap,
    /// The connection to the process. `None` after the process has exited; the next request restarts it. A std mutex,
    /// because requests block their thread.
    running: Mutex<Option<UnixStream>>,
}

impl HostedConfigProvider {
    /// # Errors
    /// When the provider cannot be configured with `params`.
    pub(crate) fn start(plugin: HostedPlugin, params: &ConfigMap) -> Result<Self> {
        let provider = Self {
            plugin,
            params: params.clone(),
            running: Mutex::default(),
        };
        *provider.running.lock().unwrap_or_else(PoisonError::into_inner) = Some(provider.run()?);
        Ok(provider)
    }

    fn run(&self) -> Result<UnixStream> {
        let (mut stream, _exit) = self.plugin.host.open_blocking()?;
        let wanted = PluginSpec::new(&self.plugin, &self.plugin.class, &self.params);
        match link::ask(&mut stream, &ToHost::StartConfigProvider(wanted)).map_err(failure::unreachable)? {
            Frame::Message(FromHost::Started(_)) => Ok(stream),
            Frame::Message(FromHost::Error(thrown)) => Err(failure::thrown(thrown)),
            other => Err(failure::unexpected(&other)),
        }
    }
}

impl ConfigProvider for HostedConfigProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        let question = ToHost::GetValues { path, keys };
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = match running.as_mut().map(|stream| link::ask(stream, &question)) {
            Some(Ok(answer)) => answer,
            Some(Err(_)) | None => {
                let stream = running.insert(self.run()?);
                link::ask(stream, &question).map_err(failure::unreachable)?
            }
        };

        match answer {
            Frame::Message(FromHost::Values { values, ttl_ms }) => {
                let values = values.0.into_iter();
                Ok(ConfigData {
                    values: values.filter_map(|(key, value)| Some((key, value?))).collect(),
                    ttl: ttl_ms.map(Duration::from_millis),
                })
            }
            Frame::Message(FromHost::Error(thrown)) => Err(ConnectorError::config(format!(
                "{} has no value at this path",
                self.plugin.class
            ))
            .with_source(failure::thrown(thrown))),
            other => Err(failure::unexpected(&other)),
        }
    }
}
