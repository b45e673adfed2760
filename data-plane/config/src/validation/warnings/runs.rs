//! Finds the settings with which a scheduled run would never catch up, or would deliver nothing.

use std::time::Duration;

use towpath_connect::{ConfigMap, PluginKind};
use towpath_schedule::{IDLE, RunSettings, TIMEOUT};
use towpath_types::Implementation;

use super::{Warning, WarningKind};

const HEARTBEAT: &str = "heartbeat.interval.ms";
const POLL_INTERVAL: &str = "poll.interval.ms";
const JDBC_POLL_INTERVAL: Duration = Duration::from_secs(5);
const OFFSET_RESET: &str = "consumer.override.auto.offset.reset";

pub(super) fn check(
    config: &ConfigMap,
    kind: PluginKind,
    implementation: Option<Implementation>,
) -> Vec<Warning> {
    let settings = RunSettings::parse(|key| config.get(key));
    let Some(run) = settings.ok().filter(|run| run.schedule.is_some()) else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    let mut warn = |key, message: String| warnings.push(Warning::new(key, message, WarningKind::Advisory));
    let is = |key, wanted| {
        config
            .get(key)
            .is_some_and(|value| value.trim().eq_ignore_ascii_case(wanted))
    };

    if kind == PluginKind::Sink {
        if is(OFFSET_RESET, "latest") {
            let message = "a run skips every partition that has no committed offset; remove the key, or set the offsets";
            warn(OFFSET_RESET, message.to_owned());
        }
        return warnings;
    }

    let duration = |key| Some(Duration::from_millis(config.get(key)?.trim().parse().ok()?));
    let idle = run.idle.as_millis();
    if run.idle >= run.timeout {
        warn(IDLE, format!("every run will time out; set it below `{TIMEOUT}`"));
    }
    // Skip the remaining checks for native connectors: the CDC sources, and the JDBC source in `bulk` mode, know where
    // a run ends.
    if implementation == Some(Implementation::Native) {
        return warnings;
    }

    if duration(HEARTBEAT).is_some_and(|interval| !interval.is_zero() && interval <= run.idle) {
        let fix = format!("set it to 0, or above `{IDLE}` ({idle})");
        warn(
            HEARTBEAT,
            format!("heartbeats are records, so every run will time out; {fix}"),
        );
    }
    if is("mode", "bulk") && duration(POLL_INTERVAL).unwrap_or(JDBC_POLL_INTERVAL) <= run.idle {
        let fix = format!(
            "set it to `{TIMEOUT}` ({}) to copy them once",
            run.timeout.as_millis()
        );
        warn(
            POLL_INTERVAL,
            format!("a run copies the tables again at this interval until it times out; {fix}"),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_that_conflicts_with_run_schedule_gets_a_warning() {
        for (kind, settings, expected) in [
            (PluginKind::Source, &[("mode", "bulk")][..], &[POLL_INTERVAL][..]),
            (
                PluginKind::Source,
                &[("mode", "bulk"), (POLL_INTERVAL, "3600000")],
                &[],
            ),
            (PluginKind::Source, &[(HEARTBEAT, "10000")], &[HEARTBEAT]),
            (PluginKind::Source, &[(HEARTBEAT, "0")], &[]),
            (PluginKind::Source, &[(TIMEOUT, "10000")], &[IDLE]),
            (PluginKind::Sink, &[(TIMEOUT, "10000")], &[]),
            (PluginKind::Sink, &[(OFFSET_RESET, "latest")], &[OFFSET_RESET]),
        ] {
            let unscheduled: ConfigMap = settings.iter().copied().collect();
            assert_eq!(check(&unscheduled, kind, None), []);
            let scheduled = settings.iter().copied().chain([("run.schedule", "@daily")]);
            let warnings = check(&scheduled.collect::<ConfigMap>(), kind, None);
            let keys: Vec<_> = warnings.iter().map(|warning| warning.key.as_str()).collect();
            assert_eq!(keys, expected, "{settings:?}");
        }

        let bulk = ConfigMap::from_iter([("mode", "bulk"), (HEARTBEAT, "1"), ("run.schedule", "@daily")]);
        assert_eq!(check(&bulk, PluginKind::Source, Some(Implementation::Native)), []);
    }
}
