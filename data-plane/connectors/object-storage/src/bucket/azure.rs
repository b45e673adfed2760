//! The client for Azure Blob Storage.

use object_store::ObjectStore;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use towpath_connect::ConfigKey;
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::secret;

use super::{Connection, allowed, credentials_required_error, label};
use crate::settings::Values;

const ACCOUNT: &str = "azblob.account.name";
const KEY: &str = "azblob.account.key";
const SAS: &str = "azblob.sas.token";

pub(super) fn keys() -> Vec<ConfigKey> {
    vec![
        ConfigKey::string(ACCOUNT).high().doc("The storage account."),
        secret(KEY).doc("The storage account's key. By default, the worker's identity is used."),
        secret(SAS).doc("A shared access signature, instead of the key."),
    ]
}

pub(super) fn unused_keys(values: &Values<'_>) -> Vec<String> {
    Vec::from_iter(values.optional(KEY).map(|_| SAS.to_owned()))
}

pub(super) fn worker_identity(values: &Values<'_>) -> Option<(&'static str, &'static str)> {
    let own = values.optional(KEY).or(values.optional(SAS));
    own.is_none().then_some((KEY, "azure"))
}

pub(super) fn store(
    values: &Values<'_>,
    connection: Connection<'_>,
) -> Result<Box<dyn ObjectStore>, SettingError> {
    let (builder, problem) = if let Some(key) = values.optional(KEY) {
        (
            MicrosoftAzureBuilder::new().with_access_key(key),
            SettingError::new(KEY, "must be Base64"),
        )
    } else if let Some(token) = values.optional(SAS) {
        (
            MicrosoftAzureBuilder::new().with_config(AzureConfigKey::SasKey, token),
            SettingError::new(SAS, "must be a query such as `sv=…&sig=…`"),
        )
    } else if connection.endpoint.is_some() || super::transport::proxy_can_intercept_tls(values) {
        return Err(credentials_required_error(KEY));
    } else {
        (
            MicrosoftAzureBuilder::from_env(),
            SettingError::new(
                KEY,
                "must be set: the worker's `AZURE_*` variables cannot be used",
            ),
        )
    };

    let account = label(values, ACCOUNT)?;
    let url = connection
        .endpoint
        .map(String::from)
        .or_else(|| builder.get_config_value(&AzureConfigKey::Endpoint))
        .unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    let builder = builder
        .with_endpoint(allowed(values, &url)?)
        .with_account(account)
        .with_container_name(connection.bucket)
        .with_http_connector(connection.transport)
        .with_retry(connection.retry);
    // Discard the `object_store` error, which may quote the account key.
    Ok(Box::new(builder.build().map_err(|_| problem)?))
}
