//! Checks that a broker of the schema history accepts connections. The login is checked only when the task starts.

use std::time::Duration;

use futures::future::select_ok;
use tokio::net::TcpStream;
use towpath_cdc::claims::{DEFAULT_BROKER_PORT, addresses};
use towpath_connect::hosts;
use towpath_connector_kit::SettingError;
use towpath_mysql_history::{BROKERS, HistorySettings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn check_brokers(settings: &HistorySettings) -> Result<(), SettingError> {
    let brokers: Vec<_> = addresses(settings.brokers().unwrap_or_default())
        .into_iter()
        .map(|(host, port)| (host, port.unwrap_or(DEFAULT_BROKER_PORT)))
        .collect();

    // Skip the probe without an error if a broker is not on the allowlist, which need not name the worker's own
    // brokers.
    let is_unlisted = |&(host, port): &(&str, u16)| !hosts::is_allowed(host, port);
    if brokers.is_empty() || brokers.iter().any(is_unlisted) {
        return Ok(());
    }

    let mut attempts = Vec::new();
    for broker in brokers {
        attempts.push(Box::pin(TcpStream::connect(broker)));
    }
    let cause = match tokio::time::timeout(CONNECT_TIMEOUT, select_ok(attempts)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", CONNECT_TIMEOUT.as_secs()),
    };

    Err(SettingError::sentence(
        BROKERS,
        format!(
            "cannot connect to any broker of the schema history: {cause}; set `{BROKERS}` to brokers that the workers \
             can reach"
        ),
    ))
}
