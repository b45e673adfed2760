//! Connectors whose class is installed both natively and as a jar.

use towpath_state::{ClusterState, Command, PlacementError};

use crate::cluster::{Cluster, instance};
use crate::golden::{JAVA_COMMANDS, commands};

#[test]
fn a_java_connector_waits_for_a_worker_with_the_jar_and_stays_in_java_after_a_snapshot() {
    let [native_worker, connector, java_worker]: [Command; 3] = commands(JAVA_COMMANDS).try_into().unwrap();
    let mut cluster = Cluster::with_workers(0);
    cluster.must(native_worker);
    cluster.must(connector);
    cluster.reconcile();
    assert_eq!(cluster.owner(&instance("orders")), None);
    let obstacle = cluster
        .state
        .obstacle(cluster.state.connector("orders").unwrap(), None);
    assert!(
        matches!(obstacle, Some(PlacementError::NoJar { .. })),
        "{obstacle:?}"
    );

    cluster.must(java_worker);
    cluster.reconcile();
    let state = ClusterState::decode(&cluster.state.encode()).unwrap();
    assert_eq!(
        state.desired_units(&"w2".into())[0].config.get("java.host"),
        Some("shared")
    );
    assert_eq!(state.connector("orders").unwrap().config.get("java.host"), None);
}
