//! Finds the settings that have no effect, or not the expected one, because of other settings.

use towpath_connect::ConfigMap;
use towpath_connect::config_def::{ConfigWarning, WarningCheck};
use towpath_connector_kit::ConnectorClass;

use crate::format::{self, Encoders};
use crate::keys::Flavour;
use crate::naming::{self, Naming};
use crate::rotation::{self, Rotation};
use crate::settings::{Values, class_name};

pub(crate) fn check(flavour: Flavour) -> WarningCheck {
    match flavour {
        Flavour::S3 => |config| find(Flavour::S3, config),
        Flavour::Gcs => |config| find(Flavour::Gcs, config),
        Flavour::Azure => |config| find(Flavour::Azure, config),
        Flavour::Aiven => |config| find(Flavour::Aiven, config),
    }
}

fn find(flavour: Flavour, config: &ConfigMap) -> Vec<ConfigWarning> {
    // Skip the warnings for an invalid configuration, which validation reports as errors.
    let Ok(values) = Values::parse(flavour, config) else {
        return Vec::new();
    };
    let is_set = |key: &str| config.get(key).is_some_and(|value| !value.trim().is_empty());
    let mut unused = unread_keys(&values).unwrap_or_default();
    unused.extend(crate::bucket::unused_keys(&values));
    let overridden = flavour.aliases().iter().filter(|(_, name)| is_set(name));
    unused.extend(overridden.map(|(alias, _)| (*alias).to_owned()));

    let definition = flavour.keys();
    let unused = definition
        .keys()
        .iter()
        .filter(|key| unused.contains(&key.name) && is_set(&key.name));
    let mut warnings: Vec<_> = unused
        .map(|key| {
            let message = format!(
                "this key has no effect in this configuration. {}",
                key.documentation
            );
            ConfigWarning::new(&key.name, message)
        })
        .collect();
    warnings.extend(removed_slashes(&values));
    warnings
}

/// Returns the keys that are never read with this configuration. Skips the bucket's keys, because parsing them opens
/// files.
fn unread_keys(values: &Values<'_>) -> Option<Vec<String>> {
    let naming = Naming::read(values).ok()?;
    Rotation::read(values, naming.timestamps()).ok()?;
    Encoders::read(values).ok()?;
    let parts = [format::keys, naming::keys, rotation::keys];
    let names = parts
        .iter()
        .flat_map(|keys| keys(values.flavour))
        .map(|key| key.name);
    Some(names.filter(|name| !values.was_read(name)).collect())
}

/// Warns about leading or trailing slashes. The Java connectors turn them into empty directory names, which
/// `object_store` does not support.
fn removed_slashes(values: &Values<'_>) -> Vec<ConfigWarning> {
    let has_pattern = class_name(values, "partitioner.class") == "TimeBasedPartitioner";
    let has_prefix = values.optional("aws.s3.prefix").is_some();
    let leading = [
        ("path.format", has_pattern),
        ("aws.s3.prefix", true),
        ("file.name.template", !has_prefix),
    ];
    let root = values.text("topics.dir");
    leading
        .into_iter()
        .filter(|(key, is_used)| *is_used && values.text(key).starts_with('/'))
        .map(|(key, _)| key)
        .chain((root.starts_with('/') || root.ends_with('/')).then_some("topics.dir"))
        .map(|key| {
            ConfigWarning::new(
                key,
                "the outer slash is removed, while the Java connector keeps it as an empty directory name; new objects \
                 will not be in the same directory as those that it wrote",
            )
        })
        .collect()
}
