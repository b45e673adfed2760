//! The workspace according to `cargo metadata`, reduced to what the rules need.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde::Deserialize;
use towpath_testkit::repository_root;

/// The library that the converters share. It is in their folder, but is not a plugin.
pub(crate) const SCHEMA_REGISTRY: &str = "towpath-schema-registry";

/// Every package by its folder (`data-plane/log/kafka`), and every crate's dependencies by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Workspace {
    pub(crate) packages: Vec<Package>,
    /// The normal and build dependencies of each crate in the lock file, by name, with this workspace's features
    /// enabled.
    pub(crate) links: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) folder: String,
    /// Normal and build dependencies as declared, including optional ones. Dev-dependencies are not restricted.
    pub(crate) dependencies: BTreeSet<String>,
    pub(crate) optional: BTreeSet<String>,
    pub(crate) features: BTreeSet<String>,
    /// The names of its programs.
    pub(crate) binaries: BTreeSet<String>,
}

impl Package {
    pub(crate) fn is_in(&self, folder: &str) -> bool {
        self.folder
            .strip_prefix(folder)
            .is_some_and(|rest| rest.starts_with('/'))
    }

    /// The folder that contains this package's folder.
    pub(crate) fn parent(&self) -> &str {
        self.folder.rsplit_once('/').map_or("", |(parent, _)| parent)
    }

    /// `connector` or `converter`, if the package is an optional plugin of the worker.
    pub(crate) fn optional_plugin(&self) -> Option<&'static str> {
        if self.name == SCHEMA_REGISTRY {
            return None;
        }
        let folders = [
            ("data-plane/connectors", "connector"),
            ("data-plane/converters", "converter"),
        ];
        let found = folders.into_iter().find(|(folder, _)| self.parent() == *folder);
        found.map(|(_, kind)| kind)
    }
}

impl Workspace {
    pub(crate) fn package(&self, name: &str) -> Option<&Package> {
        self.packages.iter().find(|package| package.name == name)
    }

    /// The direct and transitive dependencies of a crate.
    pub(crate) fn closure<'a>(&'a self, name: &'a str) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::new();
        let mut open = vec![name];
        while let Some(next) = open.pop() {
            for link in self.links.get(next).into_iter().flatten() {
                if reached.insert(link.as_str()) {
                    open.push(link);
                }
            }
        }
        reached
    }

    pub(crate) fn load() -> Self {
        let metadata: Metadata =
            serde_json::from_str(&cargo("metadata --format-version 1 --filter-platform host-tuple")).unwrap();
        let root = repository_root();
        let member_ids: BTreeSet<&String> = metadata.workspace_members.iter().collect();
        let names: BTreeMap<&String, &String> = metadata
            .packages
            .iter()
            .map(|package| (&package.id, &package.name))
            .collect();
        let mut links: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for node in &metadata.resolve.nodes {
            let linked = node
                .deps
                .iter()
                .filter(|link| link.dep_kinds.iter().any(DepKind::is_linked));
            let linked = linked.map(|link| names[&link.pkg].clone());
            links.entry(names[&node.id].clone()).or_default().extend(linked);
        }
        let members = metadata
            .packages
            .iter()
            .filter(|package| member_ids.contains(&package.id));
        Self {
            packages: members
                .map(|package| package.simplified(root.to_str().unwrap()))
                .collect(),
            links,
        }
    }
}

/// Uses `--locked` so that the check never modifies the lock file.
pub(crate) fn cargo(arguments: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments.split(' '))
        .arg("--locked")
        .current_dir(repository_root())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

#[derive(Debug, Deserialize)]
struct Metadata {
    packages: Vec<RawPackage>,
    workspace_members: Vec<String>,
    resolve: Resolve,
}

#[derive(Debug, Deserialize)]
struct RawPackage {
    id: String,
    name: String,
    manifest_path: String,
    dependencies: Vec<RawDependency>,
    features: BTreeMap<String, Vec<String>>,
    targets: Vec<Target>,
}

#[derive(Debug, Deserialize)]
struct RawDependency {
    name: String,
    kind: Option<String>,
    optional: bool,
}

#[derive(Debug, Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Node {
    id: String,
    deps: Vec<Link>,
}

#[derive(Debug, Deserialize)]
struct Link {
    pkg: String,
    dep_kinds: Vec<DepKind>,
}

#[derive(Debug, Deserialize)]
struct DepKind {
    kind: Option<String>,
}

impl DepKind {
    fn is_linked(&self) -> bool {
        is_linked(self.kind.as_deref())
    }
}

/// Whether a dependency of this kind is a normal or build dependency. Cargo gives normal dependencies no kind.
fn is_linked(kind: Option<&str>) -> bool {
    kind != Some("dev")
}

impl RawPackage {
    fn binaries(&self) -> impl Iterator<Item = String> {
        let binaries = self
            .targets
            .iter()
            .filter(|target| target.kind.iter().any(|kind| kind == "bin"));
        binaries.map(|target| target.name.clone())
    }

    fn simplified(&self, root: &str) -> Package {
        let folder = self
            .manifest_path
            .strip_prefix(root)
            .unwrap()
            .trim_end_matches("Cargo.toml");
        let linked = || {
            self.dependencies
                .iter()
                .filter(|dependency| is_linked(dependency.kind.as_deref()))
        };
        Package {
            name: self.name.clone(),
            folder: folder.trim_matches('/').to_owned(),
            dependencies: linked().map(|dependency| dependency.name.clone()).collect(),
            optional: linked()
                .filter(|link| link.optional)
                .map(|link| link.name.clone())
                .collect(),
            features: self.features.keys().cloned().collect(),
            binaries: self.binaries().collect(),
        }
    }
}
