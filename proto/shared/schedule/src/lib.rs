//! The `run.*` and `verify.*` keys of a connector. Workers validate them, and the control plane acts on them.

mod cron;

use std::time::Duration;

use chrono_tz::Tz;
use towpath_types::SettingError;

pub use cron::Schedule;

/// The key for the cron expression.
pub const SCHEDULE: &str = "run.schedule";
/// The key for the IANA time zone of both cron expressions.
pub const TIME_ZONE: &str = "run.time.zone";
/// The key for the maximum duration of a run.
pub const TIMEOUT: &str = "run.timeout.ms";
/// The key for how long a source task must return no records before it has caught up.
pub const IDLE: &str = "run.idle.ms";
/// The key for whether a source is idle while its own poll or query has not returned.
pub const IDLE_WHILE_BLOCKED: &str = "run.idle.while.blocked";
/// The key for whether a REST stop or resume that repeats the user's state leaves the schedule in control.
pub const IGNORE_REPEATED_REQUESTS: &str = "run.ignore.repeated.requests";
/// The key for the cron expression of a source's verifications.
pub const VERIFY_SCHEDULE: &str = "verify.schedule";
/// The key for the sink connector whose target a scheduled verification compares.
pub const VERIFY_SINK: &str = "verify.sink";
/// The key for the comma-separated tables that a scheduled verification compares.
pub const VERIFY_TABLES: &str = "verify.tables";

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The default `run.idle.ms`. It is longer than the ten seconds for which Debezium returns empty polls before it
/// reconnects.
const DEFAULT_IDLE: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunSettings {
    pub schedule: Option<Schedule>,
    pub timeout: Duration,
    pub idle: Duration,
    pub is_blocked_idle: bool,
    pub ignores_repeated_requests: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VerifySettings {
    pub schedule: Option<Schedule>,
    pub sink: Option<String>,
    /// Empty means all captured tables.
    pub tables: Vec<String>,
}

impl Default for RunSettings {
    fn default() -> Self {
        Self {
            schedule: None,
            timeout: DEFAULT_TIMEOUT,
            idle: DEFAULT_IDLE,
            is_blocked_idle: false,
            ignores_repeated_requests: false,
        }
    }
}

impl RunSettings {
    /// Reads the settings through `get`. A blank value counts as absent.
    ///
    /// # Errors
    /// For the first invalid value.
    pub fn parse<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, SettingError> {
        Ok(Self {
            schedule: schedule(&get, SCHEDULE)?,
            timeout: setting(&get, TIMEOUT, millis)?.unwrap_or(DEFAULT_TIMEOUT),
            idle: setting(&get, IDLE, millis)?.unwrap_or(DEFAULT_IDLE),
            is_blocked_idle: setting(&get, IDLE_WHILE_BLOCKED, boolean)?.unwrap_or_default(),
            ignores_repeated_requests: setting(&get, IGNORE_REPEATED_REQUESTS, boolean)?.unwrap_or_default(),
        })
    }
}

impl VerifySettings {
    /// Reads the settings through `get`. A blank value counts as absent.
    ///
    /// # Errors
    /// For the first invalid value.
    pub fn parse<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, SettingError> {
        let tables = get(VERIFY_TABLES).unwrap_or_default().split(',').map(str::trim);
        Ok(Self {
            schedule: schedule(&get, VERIFY_SCHEDULE)?,
            sink: setting(&get, VERIFY_SINK, |text| Ok(text.to_owned()))?,
            tables: tables
                .filter(|table| !table.is_empty())
                .map(str::to_owned)
                .collect(),
        })
    }
}

fn schedule<'a>(
    get: &impl Fn(&str) -> Option<&'a str>,
    key: &'static str,
) -> Result<Option<Schedule>, SettingError> {
    let zone = setting(get, TIME_ZONE, time_zone)?.unwrap_or(Tz::UTC);
    setting(get, key, |text| Schedule::parse(text, zone))
}

fn setting<'a, T>(
    get: &impl Fn(&str) -> Option<&'a str>,
    key: &'static str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, SettingError> {
    let Some(text) = get(key).map(str::trim).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    parse(text).map(Some).map_err(|reason| {
        // The wording is that of Kafka Connect's validation errors.
        SettingError::sentence(
            key,
            format!("Invalid value {text} for configuration {key}: {reason}"),
        )
    })
}

fn time_zone(text: &str) -> Result<Tz, String> {
    text.parse()
        .map_err(|_| "Must be an IANA time zone, such as Europe/Berlin or UTC".to_owned())
}

fn millis(text: &str) -> Result<Duration, String> {
    let millis = text.parse::<u64>().ok().filter(|millis| *millis > 0);
    millis
        .map(Duration::from_millis)
        .ok_or_else(|| "Must be a number of milliseconds, at least 1".to_owned())
}

fn boolean(text: &str) -> Result<bool, String> {
    text.to_ascii_lowercase()
        .parse()
        .map_err(|_| "Must be true or false".to_owned())
}
