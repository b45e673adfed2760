//! Decides which scheduled verifications are due. If several scheduled times have passed, only one verification starts.
//! A time that falls during a verification in progress is skipped.

use std::sync::Arc;

use towpath_schedule::{VERIFY_SCHEDULE, VerifySettings};
use towpath_state::{
    ClusterState, ScheduleCursor, VerificationChange, VerificationRequest, VerificationStep,
};
use towpath_types::{ConnectorConfig, ConnectorName, SettingError};

use crate::runs::handled_until;

/// The most connectors whose steps share one log entry. The others follow in the next round.
const MAX_CONNECTORS: usize = 64;

pub(crate) fn settings_of(config: &ConnectorConfig) -> Result<VerifySettings, SettingError> {
    VerifySettings::parse(|key| config.get(key))
}

/// Returns the request of a scheduled verification, which never repairs.
pub(crate) fn scheduled_request(settings: VerifySettings) -> VerificationRequest {
    VerificationRequest {
        tables: settings.tables,
        sink: settings.sink,
        ..VerificationRequest::default()
    }
}

pub(super) fn decide(state: &ClusterState, now_ms: u64) -> Vec<VerificationChange> {
    let due = state
        .list()
        .filter_map(|name| Some((name, steps(state, name, now_ms)?)));
    let changes = due.take(MAX_CONNECTORS).flat_map(|(name, steps)| {
        steps.into_iter().map(move |step| VerificationChange {
            connector: name.clone(),
            step,
        })
    });
    changes.collect()
}

fn steps(state: &ClusterState, name: &ConnectorName, now_ms: u64) -> Option<Vec<VerificationStep>> {
    let config = &state.connector(name.as_str())?.config;
    let cursor = state
        .verifications(name.as_str())
        .and_then(|own| own.cursor.as_ref());
    if cursor.is_none() && !config.contains_key(VERIFY_SCHEDULE) {
        return None;
    }

    // Use the defaults in place of invalid settings, which only an earlier release can have stored.
    let settings = settings_of(config).unwrap_or_default();
    let Some(schedule) = &settings.schedule else {
        return cursor.map(|_| vec![VerificationStep::SetCursor(None)]);
    };
    let cursor_at_now = VerificationStep::SetCursor(Some(ScheduleCursor {
        schedule: schedule.to_string(),
        until_ms: now_ms,
    }));

    let Some(until_ms) = handled_until(cursor, schedule) else {
        return Some(vec![cursor_at_now]);
    };
    if schedule.next_after(until_ms)? > now_ms {
        return None;
    }

    let start = VerificationStep::Start {
        id: uuid::Uuid::new_v4().simple().to_string(),
        request: Arc::new(scheduled_request(settings)),
    };
    Some(vec![start, cursor_at_now])
}
