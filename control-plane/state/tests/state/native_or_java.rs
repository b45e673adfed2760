//! Connectors whose class is installed both natively and as a jar.

use towpath_state::{ClusterState, PlacementError};
use towpath_types::{ConnectorConfig, Implementation};

use crate::cluster::{Cluster, instance};
use crate::golden::{JAVA_COMMANDS, apply_line};

#[test]
fn java_connector_is_assigned_only_to_a_worker_with_its_jar() {
    let [native_worker, connector, java_worker] = Vec::from_iter(JAVA_COMMANDS.lines())[..] else {
        panic!("three lines")
    };
    let mut cluster = Cluster::with_workers(0);
    apply_line(&mut cluster.state, native_worker);
    apply_line(&mut cluster.state, connector);
    cluster.reconcile();
    assert_eq!(cluster.owner(&instance("orders")), None);
    let obstacle = cluster
        .state
        .obstacle(cluster.state.connector("orders").unwrap(), None);
    assert!(
        matches!(obstacle, Some(PlacementError::NoJar { .. })),
        "{obstacle:?}"
    );

    apply_line(&mut cluster.state, java_worker);
    cluster.reconcile();
    let state = ClusterState::decode(&cluster.state.encode()).unwrap();
    assert_eq!(
        state.desired_units(&"w2".into())[0].config.get("java.host"),
        Some("shared")
    );
    assert_eq!(state.connector("orders").unwrap().config.get("java.host"), None);
}

#[test]
fn only_a_changed_plugin_version_lets_a_native_connector_switch_to_a_jar() {
    let connector = JAVA_COMMANDS.lines().nth(1).unwrap();
    let mut cluster = Cluster::with_workers(0);
    apply_line(&mut cluster.state, connector);
    let with_version = |version: &str| {
        let mut config = ConnectorConfig::new();
        config.insert("connector.plugin.version", version);
        config
    };
    let mut stored = cluster.state.connector("orders").unwrap().clone();
    stored.config = with_version("1").into();
    assert_eq!(
        stored.kept_implementation(&with_version("2")),
        Some(Implementation::Java)
    );
    stored.implementation = Some(Implementation::Native);
    assert_eq!(stored.kept_implementation(&with_version("2")), None);
    for same_or_none in [with_version("1"), ConnectorConfig::new()] {
        assert_eq!(stored.kept_implementation(&same_or_none), stored.implementation);
    }
}
