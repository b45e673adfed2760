//! The plugins of this build, one line per crate. Connectors and converters each have their own Cargo feature. Plugins
//! from `plugin.path` are added to these.

use tokio_util::sync::CancellationToken;
use towpath_config::plugin_view::keys_of;
use towpath_connect::Plugin;
use towpath_plugin_catalog::{Constructor, InstalledPlugin, InstalledPlugins};
use towpath_types::Implementation;
use towpath_wire::v1;

use crate::WorkerSettings;

/// Returns the plugins that are compiled into this build.
pub fn plugins() -> Vec<Plugin> {
    let mut all = towpath_builtins::plugins();
    all.extend(towpath_transforms::plugins());
    all.extend(towpath_expressions::plugins());
    #[cfg(feature = "avro")]
    all.extend(towpath_avro::plugins());
    #[cfg(feature = "clickhouse")]
    all.extend(towpath_clickhouse_target::plugins());
    #[cfg(feature = "datagen")]
    all.extend(towpath_datagen::plugins());
    #[cfg(feature = "elasticsearch")]
    all.extend(towpath_elasticsearch::plugins());
    #[cfg(feature = "file")]
    all.extend(towpath_file::plugins());
    #[cfg(feature = "http")]
    all.extend(towpath_http::plugins());
    #[cfg(feature = "jdbc")]
    all.extend(towpath_jdbc::plugins());
    #[cfg(feature = "json-schema")]
    all.extend(towpath_json_schema::plugins());
    #[cfg(feature = "object-storage")]
    all.extend(towpath_object_storage::plugins());
    #[cfg(feature = "mysql-cdc")]
    all.extend(towpath_mysql_cdc::plugins());
    #[cfg(feature = "postgres-cdc")]
    all.extend(towpath_postgres_cdc::plugins());
    #[cfg(feature = "protobuf")]
    all.extend(towpath_protobuf::plugins());
    all
}

/// Combines native plugins with those that run in plugin host processes.
pub(crate) fn with_hosted(plugins: Vec<Plugin>, hosted: Vec<InstalledPlugin>) -> InstalledPlugins {
    let native = plugins.into_iter().map(InstalledPlugin::from);
    InstalledPlugins::of(native.chain(hosted))
}

/// Updates the worker's plugins whenever `plugin.path` changes, until `stop` is cancelled.
pub(crate) async fn follow(mut settings: WorkerSettings, stop: CancellationToken) {
    while let Some(hosted) = stop.run_until_cancelled(settings.plugin_watch.changed()).await {
        let mut plugins = settings.plugins.current().list(false).to_vec();
        plugins.retain(|plugin| plugin.implementation == Some(Implementation::Native));
        plugins.extend(hosted.plugins);
        let mut plugins = InstalledPlugins::of(plugins);
        plugins.load_failures = hosted.load_failures;
        settings.plugins.replace(plugins);
    }
}

/// Describes the plugins for registration with the control plane.
pub(crate) fn registered(plugins: &InstalledPlugins) -> Vec<v1::RegisteredPlugin> {
    let registered = |plugin: &InstalledPlugin| v1::RegisteredPlugin {
        class: plugin.class.to_owned(),
        r#type: plugin.kind().name().to_owned(),
        version: plugin.version.to_owned(),
        names: plugins.names_of(plugin.class).map(str::to_owned).collect(),
        keys_json: serde_json::to_string(&keys_of(plugin)).expect("configuration keys have a JSON form"),
        implementation: plugin
            .implementation
            .map_or("", Implementation::as_str)
            .to_owned(),
        has_claims: plugin.config_def().has_claims(),
        target_json: match &plugin.constructor {
            Constructor::Sink(new) if !plugin.is_hosted() => new()
                .copy()
                .target_declaration()
                .map(|target| serde_json::to_string(&target).expect("a declaration has a JSON form")),
            _ => None,
        },
    };
    plugins.list(false).iter().map(registered).collect()
}
