//! The `verify.*` keys, for scheduled verifications. The control plane reads them from the unresolved configuration.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigKey, ConfigMap, PluginKind, Width};
use towpath_schedule::{VERIFY_SCHEDULE, VERIFY_SINK, VERIFY_TABLES, VerifySettings};

use super::report::{Checked, Report, evaluate};

const GROUP: &str = "Verification";
const NOT_A_SOURCE: &str = "Set this key on the source connector, and name this sink in its verify.sink";

pub(super) fn keys() -> [ConfigKey; 3] {
    [
        ConfigKey::string(VERIFY_SCHEDULE)
            .shown(GROUP, 1, Width::Medium, "Verification schedule")
            .doc(
                "A cron expression, such as `30 2 * * *`, in `run.time.zone`. At these times a CDC source's tables are \
                 compared with their copy, as by `kcctl verify`.",
            ),
        ConfigKey::string(VERIFY_SINK)
            .shown(GROUP, 2, Width::Medium, "Verified sink")
            .doc("The sink connector whose target a scheduled verification compares. By default, only the topics."),
        ConfigKey::string(VERIFY_TABLES)
            .shown(GROUP, 3, Width::Long, "Verified tables")
            .doc("The tables that a scheduled verification compares, separated by commas. By default, all of them."),
    ]
    .map(|key| key.default_null().valid(Validator::Custom(parses)).low())
}

pub(super) fn check(report: &mut Report, raw: &ConfigMap, kind: PluginKind) {
    for key in keys().into_iter().filter(|key| raw.contains_key(&key.name)) {
        let mut found = evaluate(&key, raw);
        let is_set = raw.get(&key.name).is_some_and(|text| !text.trim().is_empty());
        if is_set && kind != PluginKind::Source {
            found.errors.push(invalid(&key.name, &found.value, NOT_A_SOURCE));
        }
        report.put(Checked::new(key, found));
    }
}

fn parses(name: &str, value: &ConfigValue) -> Result<(), String> {
    let text = value.to_text();
    let parsed = VerifySettings::parse(|key| text.as_deref().filter(|_| key == name));
    parsed.map(drop).map_err(|error| error.to_string())
}
