//! The connector's class, URLs and keys.

use async_trait::async_trait;
use towpath_connect::config_def::KeyResult;
use towpath_connect::target::TargetDeclaration;
use towpath_connect::{ConfigKey, ConfigMap, ConfigWarning, ConnectorError, Plugin, Result, TopicPartition};
use towpath_copy::sink::{CopyConnector, TargetPlugin};
use towpath_copy::verify::TargetReader;

use crate::client::Client;
use crate::journal::Trim;
use crate::keys::{PASSWORD, TRUST_STORE, USER, declaration};
use crate::settings::Settings;
use crate::state::State;
use crate::{ClickHouseTarget, validation, verify};

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![CopyConnector::<ClickHouseTarget>::plugin(
        // Use a distinct class name, because the simple name `ClickHouseSinkConnector` must keep selecting ClickHouse's
        // own Java plugin.
        "io.towpath.connect.clickhouse.ClickHouseCopySinkConnector",
        env!("CARGO_PKG_VERSION"),
    )]
}

#[async_trait]
impl TargetPlugin for ClickHouseTarget {
    fn declaration() -> TargetDeclaration {
        declaration()
    }

    fn keys() -> Vec<ConfigKey> {
        let connection = vec![
            ConfigKey::string(USER)
                .default("default")
                .doc("The ClickHouse user."),
            ConfigKey::password(PASSWORD)
                .default_null()
                .doc("The user's password."),
            ConfigKey::string(TRUST_STORE).default_null().doc(
                "With `clickhouse+https://`, a PEM file that replaces the default certificate authorities.",
            ),
        ];
        [connection, Settings::keys()].concat()
    }

    async fn validate(config: &ConfigMap, results: &mut [KeyResult]) -> Vec<ConfigWarning> {
        validation::validate(config, results).await
    }

    async fn reset(config: &ConfigMap, offsets: &[(TopicPartition, Option<i64>)]) -> Result<()> {
        let client = Client::from_config(config)?;
        let stored = State::read(&client).await?.to_stored()?;
        // Validate the request before taking over the state, so that an invalid request does not fence a task.
        stored.reset_stream(offsets)?;
        if stored.stream.is_empty() {
            return Ok(());
        }
        let failed = |cause| ConnectorError::retriable("cannot reset the copy's state").with_source(cause);
        let mut state = State::take_over(&client).await.map_err(failed)?;
        let stream = state.to_stored()?.reset_stream(offsets)?;
        state.reset(&stream).await.map_err(failed)?;
        Ok(Trim::new(None, &mut state).apply(&client, &state).await?)
    }

    async fn reader(config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
        verify::open(config).await
    }
}
