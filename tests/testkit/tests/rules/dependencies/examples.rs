//! For each dependency rule, the smallest workspace that violates it, to prove that the check can fail.

use std::collections::BTreeSet;

use super::*;

/// A package of a made-up workspace: its name, its folder, what it depends on.
type Example = (&'static str, &'static str, &'static [&'static str]);

/// A workspace that follows all rules. Each test adds or replaces one package.
const GOOD: [Example; 13] = [
    ("towpath-types", "proto/shared/types", &["serde"]),
    ("towpath-wire", "proto/rust/wire", &["towpath-types", "tonic"]),
    ("towpath-raft", "control-plane/raft", &["openraft", "sled"]),
    (
        "towpath-server",
        "control-plane/server",
        &["towpath-raft", "towpath-wire", "axum"],
    ),
    ("towpath-connect", "data-plane/connect", &["bytes"]),
    (
        "towpath-kafka",
        "data-plane/log/kafka",
        &["towpath-connect", "rdkafka"],
    ),
    ("towpath-file", "data-plane/connectors/file", &["towpath-connect"]),
    (
        "towpath-schema-registry",
        "data-plane/converters/schema-registry",
        &["towpath-connect"],
    ),
    (
        "towpath-avro",
        "data-plane/converters/avro",
        &["towpath-connect", "towpath-schema-registry"],
    ),
    (
        "towpath-builtins",
        "data-plane/plugins/builtins",
        &["towpath-connect"],
    ),
    (
        "towpath-transforms",
        "data-plane/transforms",
        &["towpath-builtins", "towpath-connect"],
    ),
    ("towpath-kcctl", "cli/kcctl", &["towpath-wire", "towpath-types"]),
    ("towpath", "cli/towpath", &["towpath-server", "towpath-kafka"]),
];

fn workspace(changes: &[Example]) -> Workspace {
    let changed = |name: &str| changes.iter().any(|change| change.0 == name);
    let examples = GOOD.iter().filter(|example| !changed(example.0)).chain(changes);
    let mut workspace = Workspace::default();
    for (name, folder, dependencies) in examples {
        let dependencies: BTreeSet<String> = dependencies.iter().map(ToString::to_string).collect();
        workspace.links.insert(name.to_string(), dependencies.clone());
        workspace.packages.push(Package {
            name: name.to_string(),
            folder: folder.to_string(),
            dependencies,
            ..Package::default()
        });
    }
    workspace
}

#[track_caller]
fn assert_broken(workspace: &Workspace, expected: &[&str]) {
    let broken: Vec<String> = RULES.iter().flat_map(|rule| rule(workspace)).collect();
    assert_eq!(broken, expected);
}

#[test]
fn compliant_workspace_has_no_violations() {
    assert_broken(&workspace(&[]), &[]);
}

#[test]
fn crate_linking_both_planes_transitively_is_reported() {
    let between = ("towpath-between", "proto/between", &["towpath-kafka"][..]);
    let server = ("towpath-server", "control-plane/server", &["towpath-between"][..]);
    assert_broken(
        &workspace(&[between, server]),
        &["D1: towpath-server links both planes: towpath-server and towpath-connect"],
    );
}

#[test]
fn connector_depending_on_an_internal_crate_is_reported() {
    let connector = (
        "towpath-file",
        "data-plane/connectors/file",
        &["towpath-connect", "towpath-types"][..],
    );
    assert_broken(
        &workspace(&[connector]),
        &["D2: connector towpath-file depends on towpath-types"],
    );
}

#[test]
fn converter_depending_on_an_internal_crate_is_reported() {
    let converter = (
        "towpath-avro",
        "data-plane/converters/avro",
        &["towpath-builtins", "towpath-schema-registry"][..],
    );
    assert_broken(
        &workspace(&[converter]),
        &["D2: converter towpath-avro depends on towpath-builtins"],
    );
}

#[test]
fn connector_depending_on_the_schema_registry_crate_is_reported() {
    let connector = (
        "towpath-file",
        "data-plane/connectors/file",
        &["towpath-schema-registry"][..],
    );
    assert_broken(
        &workspace(&[connector]),
        &["D2: connector towpath-file depends on towpath-schema-registry"],
    );
}

#[test]
fn heavy_dependency_of_towpath_connect_is_reported() {
    let mut workspace = workspace(&[]);
    workspace
        .links
        .insert("bytes".to_owned(), BTreeSet::from(["tokio".to_owned()]));
    assert_broken(&workspace, &["D3: towpath-connect links tokio"]);
}

#[test]
fn heavy_dependency_outside_its_owning_crate_is_reported() {
    let state = ("towpath-state", "control-plane/state", &["sled", "clap"][..]);
    assert_broken(
        &workspace(&[state]),
        &[
            "D4: towpath-state depends on sled, which belongs to towpath-raft",
            "D4: towpath-state depends on clap, but has no binary",
        ],
    );
}

#[test]
fn plugin_linked_outside_the_worker_is_reported() {
    let kafka = (
        "towpath-kafka",
        "data-plane/log/kafka",
        &["towpath-avro", "towpath-file"][..],
    );
    assert_broken(
        &workspace(&[kafka]),
        &[
            "D5: towpath-kafka depends on the converter towpath-avro",
            "D5: towpath-kafka depends on the connector towpath-file",
        ],
    );
}

#[test]
fn connector_without_a_feature_gate_is_reported() {
    let worker = ("towpath-worker", "data-plane/worker", &["towpath-file"][..]);
    let mut broken = workspace(&[worker]);
    assert_broken(
        &broken,
        &["D5: the worker links towpath-file always: put it behind a feature"],
    );

    let worker = broken
        .packages
        .iter_mut()
        .find(|package| package.name == "towpath-worker");
    worker.unwrap().optional = BTreeSet::from(["towpath-file".to_owned()]);
    assert_broken(&broken, &[]);
}

#[test]
fn connector_with_cargo_features_is_reported() {
    let mut workspace = workspace(&[]);
    let connector = workspace
        .packages
        .iter_mut()
        .find(|package| package.optional_plugin() == Some("connector"));
    connector.unwrap().features = BTreeSet::from(["gzip".to_owned()]);
    assert_broken(
        &workspace,
        &["D5: connector towpath-file has features: {\"gzip\"}"],
    );
}

#[test]
fn kcctl_depending_on_a_server_crate_is_reported() {
    let kcctl = ("towpath-kcctl", "cli/kcctl", &["towpath-raft"][..]);
    assert_broken(&workspace(&[kcctl]), &["D6: kcctl depends on towpath-raft"]);
}

#[test]
fn generic_crate_name_is_reported() {
    let nothing = ("towpath-util", "proto/shared/types2", &[][..]);
    assert_broken(&workspace(&[nothing]), &["D7: a crate is called towpath-util"]);
}
