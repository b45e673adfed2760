//! Chooses between a native connector and a Java plugin with the same class name. The control plane stores the choice.

use towpath_connect::{ConfigMap, PluginKind};
use towpath_plugin_catalog::debezium::{
    DEBEZIUM_VERSION, DEFAULT_RELEASE, JDBC_SINK_RELEASE, is_debezium, release_of,
};
use towpath_plugin_catalog::{CONNECTOR_VERSION, InstalledPlugin, JAVA_HOST, NO_JAVA, find_hosted, versions};
use towpath_types::Implementation;

use super::framework;
use super::report::{Report, evaluate};
use super::warnings::{Warning, WarningKind, refuse_blocking};
use super::{ConfigInfos, Context, Validation, ValidationError};

const STAYS_NATIVE: &str =
    " (this connector runs natively; set `java.host=shared` to switch it to the Java class)";

/// Validates with the implementation that is going to run.
pub(super) async fn validate(context: Context<'_>) -> Result<Validation, ValidationError> {
    let mut validation = choose(context).await?;
    if validation.implementation == Some(Implementation::Java) {
        let kind = match context.options.kept {
            Some(Implementation::Java) => WarningKind::Advisory,
            _ => WarningKind::Blocking,
        };
        let message = format!(
            "the Java class would ignore this key; remove it, or set `{JAVA_HOST}={NO_JAVA}` to run the native connector"
        );
        let ignored = native_only_keys(&context).into_iter().map(|key| Warning {
            key,
            message: message.clone(),
            kind,
        });
        let ignored: Vec<Warning> = ignored.collect();
        refuse_blocking(&mut validation.infos, &ignored, &[]);
        validation.warnings.extend(ignored);
    }
    Ok(validation)
}

async fn choose(context: Context<'_>) -> Result<Validation, ValidationError> {
    let kept = context.options.kept;
    if context.plugin.is_hosted()
        || context.config.get(JAVA_HOST).is_some()
        || context.config.is_ordered_copy()
    {
        return context.validate().await;
    }

    let Some(plugin) = java_alternative(&context, kept)? else {
        return context.validate().await;
    };

    let java = Context { plugin, ..context };
    match kept {
        Some(Implementation::Java) => java.validate().await,
        Some(Implementation::Native) => {
            let mut native = context.validate().await?;
            suggest_java(&mut native.infos, context.plugin);
            Ok(native)
        }
        None if sets_java_only_key(&context, plugin) || keeps_debezium_jar(&context, plugin) => {
            java.validate().await
        }
        None if needs_aws_driver(context.config) && native_only_keys(&context).is_empty() => {
            java.validate().await
        }
        None => match context.validate().await? {
            native if native.infos.error_count == 0 || !native_only_keys(&context).is_empty() => Ok(native),
            // Keep the native errors if a host is not on the allowlist. Falling back to Java would connect to that host
            // anyway.
            native if native.has_forbidden_host => Ok(native),
            // Do not fall back to Java if prerequisites are missing. The JAR would accept the configuration, fail at
            // startup, and remain the stored implementation.
            mut native if is_debezium(context.plugin) && lacks_prerequisites(&native.infos) => {
                suggest_java(&mut native.infos, context.plugin);
                Ok(native)
            }
            _refused => java.validate().await,
        },
    }
}

/// Returns the keys that Towpath adds to Debezium's JDBC sink and that the configuration changes from their defaults.
fn native_only_keys(context: &Context<'_>) -> Vec<String> {
    let mut plugins = context.plugins.list(true).iter();
    let native = plugins.find(|plugin| plugin.class == context.plugin.class && !plugin.is_hosted());
    let Some(native) = native.filter(|native| is_debezium(native)) else {
        return Vec::new();
    };

    let def = native.config_def();
    let defaults = ConfigMap::default();
    def.keys()
        .iter()
        .filter(|key| key.name == "offsets.table" || key.name.starts_with("change.events."))
        .filter(|key| evaluate(key, context.config).value != evaluate(key, &defaults).value)
        .map(|key| key.name.clone())
        .collect()
}

/// Whether a native Debezium connector has an error on one of the keys that report missing privileges, publications or
/// brokers.
fn lacks_prerequisites(infos: &ConfigInfos) -> bool {
    const KEYS: [&str; 5] = [
        "database.user",
        "publication.name",
        "publication.autocreate.mode",
        "schema.history.internal.kafka.bootstrap.servers",
        "signal.kafka.bootstrap.servers",
    ];
    let mut values = infos.configs.iter().filter_map(|config| config.value.as_ref());
    values.any(|value| !value.errors.is_empty() && KEYS.contains(&value.name.as_str()))
}

/// Rejects `java.host=none` for a connector that has no native implementation.
pub(super) fn check(report: &mut Report, context: &Context<'_>) {
    let InstalledPlugin { class, version, .. } = context.plugin;
    if context.plugin.is_hosted() && context.config.get(JAVA_HOST).map(str::trim) == Some(NO_JAVA) {
        let problem =
            format!("`{JAVA_HOST}` is `{NO_JAVA}`, but {class} {version} is not native; remove the key");
        report.add_error(JAVA_HOST, problem);
    }
}

/// Requires `debezium.version` if `java.host=none` replaces a JAR whose release has a different record format from the
/// native connector. Must be called after the connector's own keys have been checked.
pub(super) fn check_debezium_version(report: &mut Report, context: &Context<'_>) {
    let is_forced = context.config.get(JAVA_HOST).map(str::trim) == Some(NO_JAVA);
    let Ok(jar) = find_hosted(context.plugins, context.plugin.class) else {
        return;
    };

    if is_forced
        && !context.config.is_ordered_copy()
        && jar.kind() == PluginKind::Source
        && lacks_debezium_version(context)
        && is_other_release(jar)
    {
        let version = jar.version;
        let (major, minor) = DEFAULT_RELEASE;
        let problem = format!(
            "Debezium {version} is installed, but the native connector writes the records of Debezium {major}.{minor} by \
             default; set `{DEBEZIUM_VERSION}` to `{version}` to keep the format, or to `{major}.{minor}` to change it"
        );
        report.add_error(DEBEZIUM_VERSION, problem);
    }
}

/// Returns whether a Debezium connector that names no release runs in the installed JAR. It does if the native default
/// has a different record format, and always in standalone mode, which cannot tell a new connector from an old one.
/// `debezium.version` does not affect the JDBC sink, so a sink never names a release.
fn keeps_debezium_jar(native: &Context<'_>, jar: &InstalledPlugin) -> bool {
    let is_sink = is_debezium(native.plugin) && native.plugin.kind() == PluginKind::Sink;
    (is_sink || lacks_debezium_version(native)) && (is_other_release(jar) || !native.worker.is_distributed())
}

fn lacks_debezium_version(context: &Context<'_>) -> bool {
    let version = context.config.get(DEBEZIUM_VERSION).unwrap_or_default();
    is_debezium(context.plugin) && !context.plugin.is_hosted() && version.trim().is_empty()
}

fn is_other_release(jar: &InstalledPlugin) -> bool {
    let native = if jar.kind() == PluginKind::Sink {
        JDBC_SINK_RELEASE
    } else {
        DEFAULT_RELEASE
    };
    jar.implementation == Some(Implementation::Java) && release_of(jar.version) != Some(native)
}

/// Returns the Java class that could run in place of the native one.
///
/// # Errors
/// When the stored connector runs in Java and its JAR has been removed, to prevent a silent switch to the native class.
fn java_alternative<'a>(
    context: &Context<'a>,
    kept: Option<Implementation>,
) -> Result<Option<&'a InstalledPlugin>, ValidationError> {
    let asked = context.config.get(CONNECTOR_VERSION);
    let is_kept = kept == Some(Implementation::Java);
    let tenant = context.options.tenant;
    if !is_kept && tenant.is_some_and(|tenant| !tenant.allows_hosted(context.plugin.class)) {
        return Ok(None);
    }
    let newest = match find_hosted(context.plugins, context.plugin.class) {
        Ok(newest) => newest,
        Err(missing) if is_kept && asked != Some(context.plugin.version) => return Err(missing.into()),
        Err(_) => return Ok(None),
    };
    let in_version = versions::select(context.plugins, newest, asked).ok();
    Ok(in_version.filter(|plugin| is_kept || plugin.implementation == Some(Implementation::Java)))
}

/// Returns whether the configuration sets a key that only the Java class defines, and the native one would ignore.
fn sets_java_only_key(native: &Context<'_>, java: &InstalledPlugin) -> bool {
    let own = native.plugin.config_def();
    let common = framework::keys(java.kind());
    // Count every key that a native Debezium connector recognizes as known. The keys that it ignores do not affect its
    // records, and it reports the keys that it rejects.
    let is_listed = |name: &str| is_debezium(native.plugin) && own.knows(name);
    let is_known =
        |name: &str| is_listed(name) || own.keys().iter().chain(&common).any(|key| key.name == name);
    let declared = java.config_def();
    declared
        .keys()
        .iter()
        .any(|key| native.config.contains_key(&key.name) && !is_known(&key.name))
}

/// Whether the configuration logs in through a Java driver's AWS plugin, or signs OpenSearch requests. An installed JAR
/// keeps running it, because the Java SDK has more options and credential sources than the native logins.
fn needs_aws_driver(config: &ConfigMap) -> bool {
    let set = config
        .iter()
        .filter_map(|(key, value)| Some((key, value.filter(|value| !value.is_empty())?)));
    let settings: Vec<_> = set
        .map(|(key, value)| format!("{key}={value}").to_ascii_lowercase())
        .collect();

    let class = config
        .get("connector.class")
        .unwrap_or_default()
        .to_ascii_lowercase();
    let has = |texts: &[&str]| {
        settings
            .iter()
            .any(|setting| texts.iter().any(|text| setting.contains(text)))
    };

    has(&["connection.url=jdbc:aws-wrapper:"])
        || (class.contains("opensearch") && settings.iter().any(|setting| setting.starts_with("aws.region=")))
        || (has(&["credentialtype=aws-iam", ".postgresawsiamconnectionfactory"])
            && !has(&[
                "database.password=",
                "connection.password=",
                "?password=",
                "&password=",
            ]))
}

/// Appends a hint about `java.host` to the first error among the connector's own keys.
fn suggest_java(infos: &mut ConfigInfos, native: &InstalledPlugin) {
    let def = native.config_def();
    let values = infos
        .configs
        .iter_mut()
        .filter_map(|config| config.value.as_mut());
    let mut own = values.filter(|value| def.key(&value.name).is_some());
    if let Some(error) = own.find_map(|value| value.errors.first_mut())
        && !error.contains(JAVA_HOST)
    {
        error.push_str(STAYS_NATIVE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_region_keeps_the_jar_only_of_the_opensearch_sink() {
        for (class, region, expected) in [
            (
                "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
                "eu-west-1",
                true,
            ),
            ("OpensearchSink", "eu-west-1", true),
            ("OpensearchSink", "", false),
            ("S3Sink", "eu-west-1", false),
        ] {
            let config = ConfigMap::from_iter([("connector.class", class), ("aws.region", region)]);
            assert_eq!(needs_aws_driver(&config), expected, "{class} {region}");
        }
    }
}
