//! Reads time zone settings.

use towpath_connector_kit::SettingError;
use towpath_java_time::zone::Zone;

use crate::settings::Values;

pub(crate) fn read_zone(values: &Values<'_>, key: &str) -> Result<Zone, SettingError> {
    Zone::parse(values.text(key)).ok_or_else(|| {
        SettingError::new(
            key,
            "must be set to a zone such as `UTC`, `Europe/Paris` or `+02:00`",
        )
    })
}
