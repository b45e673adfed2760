//! Connector keys that Kafka Connect does not have. They appear in the response only when set, so that other responses
//! match Kafka Connect's.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigKey, ConfigMap, Width};
use towpath_types::Selector;

use super::report::{Checked, Report, evaluate};
use crate::plugin::{JAVA_HOST, JAVA_OPTIONS, NO_JAVA};
use crate::traces::{SAMPLING_RATIO, TRACING};
use crate::unit::RESTART_POLICY;

const WORKER_SELECTOR: &str = "worker.selector";

/// Checks the configuration as submitted, because the control plane reads the selector without resolving references.
pub(super) fn check(report: &mut Report, raw: &ConfigMap) {
    for key in keys().into_iter().filter(|key| raw.contains_key(&key.name)) {
        let found = Some(evaluate(&key, raw));
        report.put(Checked {
            key,
            found,
            visible: true,
        });
    }
}

pub(super) fn keys() -> [ConfigKey; 6] {
    [
        ConfigKey::string(WORKER_SELECTOR)
            .default_null()
            .valid(Validator::Custom(selector))
            .low()
            .shown("Placement", 1, Width::Long, "Worker selector")
            .doc(
                "What the labels of a worker (`worker.labels`) have to be for it to run the connector and its tasks: \
                 zone=a, zone!=a or zone in (a,b), all of them when there are commas between. If it is not set, any \
                 worker may.",
            ),
        ConfigKey::string(RESTART_POLICY)
            .default("on-failure")
            .valid(Validator::OneOf(&["on-failure", "none"]))
            .low()
            .shown("Error Handling", 9, Width::Short, "Restart policy")
            .doc(
                "`on-failure`: a connector or task that failed is started again after a while, unless somebody has to \
                 change the configuration or a record first. `none`: it stays FAILED until it is restarted, as in Kafka \
                 Connect.",
            ),
        ConfigKey::string(JAVA_HOST)
            .default("shared")
            .valid(Validator::OneOf(&["shared", "own", NO_JAVA]))
            .low()
            .shown("Java", 1, Width::Short, "Java host")
            .doc(
                "`shared`: the Java class of `plugin.path` runs, also where Towpath has the connector itself, in one process \
                 with other Java plugins of the worker. `own`: the same, in a process of its own. `none`: the native \
                 connector runs, also where there is a jar.",
            ),
        ConfigKey::string(JAVA_OPTIONS)
            .default_null()
            .low()
            .shown("Java", 2, Width::Long, "Java options")
            .doc("With `java.host=own`: more options of its JVM, blanks between them, for example -Xmx2g."),
        ConfigKey::boolean(TRACING)
            .default("true")
            .low()
            .shown("Tracing", 1, Width::Short, "Enable tracing")
            .doc(
                "`false`: records of this connector have no traces, and their headers stay as they are. Without effect if \
                 the worker exports no traces.",
            ),
        ConfigKey::double(SAMPLING_RATIO)
            .default_null()
            .valid(Validator::Custom(ratio))
            .low()
            .shown("Tracing", 2, Width::Short, "Sampling ratio")
            .doc(
                "Of a source: the share of its records that a trace begins with, from 0 to 1. Records that come with a trace \
                 go on with it. If it is not set, the worker's ratio counts.",
            ),
    ]
}

fn ratio(name: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Double(ratio) if !(0.0..=1.0).contains(ratio) => {
            Err(invalid(name, value, "Value must be between 0 and 1"))
        }
        _ => Ok(()),
    }
}

fn selector(name: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(text) => match text.parse::<Selector>() {
            Ok(_) => Ok(()),
            Err(error) => Err(invalid(name, value, &error.to_string())),
        },
        _ => Ok(()),
    }
}
