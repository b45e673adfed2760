//! Enforces the architecture's dependency rules D1 to D7. Each rule has an example that violates it.

use crate::workspace::{Package, SCHEMA_REGISTRY, Workspace};

mod examples;

/// Heavy crates, and the only packages that may depend on them.
const OWNERS: [(&str, &[&str]); 6] = [
    // Benchmarks and tests observe Kafka independently of Towpath's client.
    (
        "rdkafka",
        &[
            "towpath-kafka",
            "towpath-librdkafka",
            "towpath-benchmarks",
            "towpath-testkit",
        ],
    ),
    ("rdkafka-sys", &["towpath-kafka", "towpath-librdkafka"]),
    ("openraft", &["towpath-raft"]),
    ("sled", &["towpath-raft"]),
    ("cel", &["towpath-expressions"]),
    // The REST API, and the worker's admin port.
    ("axum", &["towpath-server", "towpath-worker"]),
];

/// Crates that `towpath-connect` must not pull into a connector's build: Kafka clients, HTTP stacks and async runtimes.
const NOT_IN_CONNECT: [&str; 7] = [
    "rdkafka",
    "rdkafka-sys",
    "axum",
    "hyper",
    "reqwest",
    "tonic",
    "tokio",
];

/// A rule returns its violations in a workspace.
type Rule = fn(&Workspace) -> Vec<String>;

/// D1: the control plane and the data plane share only the crates in `proto/`. Only `cli/towpath` and `tests/` link
/// both.
fn planes_are_apart(workspace: &Workspace) -> Vec<String> {
    let may_link_both = |package: &Package| package.folder == "cli/towpath" || package.is_in("tests");
    let mut broken = Vec::new();
    for package in workspace
        .packages
        .iter()
        .filter(|package| !may_link_both(package))
    {
        let mut reached: Vec<&Package> = workspace
            .closure(&package.name)
            .into_iter()
            .filter_map(|name| workspace.package(name))
            .collect();
        reached.push(package);
        let in_plane = |plane| {
            reached
                .iter()
                .find(|reached| reached.is_in(plane))
                .map(|reached| &reached.name)
        };
        if let (Some(control), Some(data)) = (in_plane("control-plane"), in_plane("data-plane")) {
            broken.push(format!(
                "D1: {} links both planes: {control} and {data}",
                package.name
            ));
        }
    }
    broken
}

/// The exception to D2 and D5. Stored objects must have the same JSON and Avro that the converters write, and a second
/// implementation would drift from the first.
fn borrows_a_format(package: &Package, dependency: &str) -> bool {
    package.name == "towpath-object-storage" && ["towpath-avro", "towpath-builtins"].contains(&dependency)
}

/// D2: a connector, converter, target or database client does not depend on the runtime, a Kafka client or another plugin.
fn plugins_know_connect_only(workspace: &Workspace) -> Vec<String> {
    let mut broken = Vec::new();
    for package in &workspace.packages {
        let is_library = package.is_in("data-plane/copy/targets") || package.is_in("data-plane/databases");
        let Some(kind) = package.optional_plugin().or(is_library.then_some("library")) else {
            continue;
        };
        let is_allowed = |used: &Package| {
            ["towpath-connect", "towpath-clock", "towpath-copy"].contains(&used.name.as_str())
                || used.is_in("data-plane/support")
                || used.is_in("data-plane/databases")
                || used.is_in("data-plane/copy/targets")
                || used.is_in(&package.folder)
                || (kind == "converter" && used.name == SCHEMA_REGISTRY)
                || borrows_a_format(package, &used.name)
        };
        for dependency in &package.dependencies {
            if workspace
                .package(dependency)
                .is_some_and(|used| !is_allowed(used))
            {
                broken.push(format!("D2: {kind} {} depends on {dependency}", package.name));
            }
        }
    }
    broken
}

/// D3: towpath-connect stays light.
fn connect_is_light(workspace: &Workspace) -> Vec<String> {
    let reached = workspace.closure("towpath-connect");
    let heavy = NOT_IN_CONNECT.iter().filter(|name| reached.contains(*name));
    heavy
        .map(|name| format!("D3: towpath-connect links {name}"))
        .collect()
}

/// D4: each heavy crate has designated owners, and only binaries use clap.
fn heavy_crates_have_owners(workspace: &Workspace) -> Vec<String> {
    let mut broken = Vec::new();
    for package in &workspace.packages {
        for (heavy, owners) in OWNERS {
            if package.dependencies.contains(heavy) && !owners.contains(&package.name.as_str()) {
                broken.push(format!(
                    "D4: {} depends on {heavy}, which belongs to {}",
                    package.name,
                    owners.join(", ")
                ));
            }
        }
        // The program `towpath` calls these two with its command line.
        let is_program = ["towpath-server", "towpath-worker"].contains(&package.name.as_str());
        if !is_program && package.binaries.is_empty() && package.dependencies.contains("clap") {
            broken.push(format!("D4: {} depends on clap, but has no binary", package.name));
        }
    }
    broken
}

/// D5: only the worker depends on connectors and converters, each behind a feature. They have no features of their own.
fn only_the_worker_lists_plugins(workspace: &Workspace) -> Vec<String> {
    let mut broken = Vec::new();
    for package in &workspace.packages {
        let plugins = package.dependencies.iter().filter_map(|name| {
            let kind = workspace.package(name)?.optional_plugin()?;
            Some((name, kind))
        });
        for (plugin, kind) in plugins.filter(|(plugin, _)| !borrows_a_format(package, plugin)) {
            if package.name != "towpath-worker" {
                broken.push(format!("D5: {} depends on the {kind} {plugin}", package.name));
            } else if !package.optional.contains(plugin) {
                broken.push(format!(
                    "D5: the worker links {plugin} always: put it behind a feature"
                ));
            }
        }
        if let Some(kind) = package.optional_plugin().filter(|_| !package.features.is_empty()) {
            broken.push(format!(
                "D5: {kind} {} has features: {:?}",
                package.name, package.features
            ));
        }
    }
    broken
}

/// D6: kcctl depends only on the public API.
fn kcctl_knows_the_api_only(workspace: &Workspace) -> Vec<String> {
    let known = workspace
        .package("towpath-kcctl")
        .into_iter()
        .flat_map(|package| &package.dependencies);
    let inner = known.filter(|name| {
        workspace
            .package(name)
            .is_some_and(|package| !package.is_in("proto"))
    });
    inner.map(|name| format!("D6: kcctl depends on {name}")).collect()
}

/// D7: no crate has a meaningless name such as `util`. `sources.rs` checks modules and directories.
fn crates_have_telling_names(workspace: &Workspace) -> Vec<String> {
    let says_nothing = |package: &&Package| {
        let name = package.name.strip_prefix("towpath-").unwrap_or(&package.name);
        crate::sources::NAMES_THAT_SAY_NOTHING.contains(&name)
    };
    workspace
        .packages
        .iter()
        .filter(says_nothing)
        .map(|package| format!("D7: a crate is called {}", package.name))
        .collect()
}

const RULES: [Rule; 7] = [
    planes_are_apart,
    plugins_know_connect_only,
    connect_is_light,
    heavy_crates_have_owners,
    only_the_worker_lists_plugins,
    kcctl_knows_the_api_only,
    crates_have_telling_names,
];

#[test]
fn the_workspace_keeps_the_dependency_rules() {
    let workspace = Workspace::load();
    assert!(
        workspace.package("towpath-connect").is_some(),
        "cargo metadata names the packages"
    );
    let broken: Vec<String> = RULES.iter().flat_map(|rule| rule(&workspace)).collect();
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}
