//! What the command remembers between runs, and how its options change that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::InitArgs;
use super::address::{Host, Ports};

/// Leaves room for the additions to the name within Kafka's limit for a topic's name.
const MAX_NAME_LENGTH: usize = 200;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Inventory {
    pub(super) name: String,
    pub(super) nodes: BTreeMap<u64, Host>,
    /// The highest ID that a node has had. A removed node's ID is not used again.
    last_node_id: u64,
    workers: Vec<Host>,
    pub(super) aliases: Vec<Host>,
    pub(super) brokers: Vec<String>,
    pub(super) ports: Ports,
    /// The checksum of the text that was last generated, by host and file name. It reveals edits.
    pub(super) checksums: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) host: Host,
    /// The ID of the machine's node, if it runs one.
    pub(super) node: Option<u64>,
    pub(super) is_worker: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InventoryError {
    #[error(
        "the folder `{}` cannot name a cluster: use up to {MAX_NAME_LENGTH} ASCII letters, digits, `.`, `_` and `-`, and start with a letter or digit",
        .0.display()
    )]
    Name(PathBuf),
    #[error("`{option}` lists `{host}` twice: list each host once")]
    Duplicate { option: &'static str, host: String },
    #[error("`--remove` lists `{0}`, which is not a host or an alias of this cluster")]
    Unknown(String),
    #[error("the cluster would have no {0}: list them with `--{0}`")]
    Missing(&'static str),
    #[error(
        "the cluster would have {count} nodes ({hosts}), which survive no more failures than {}: add one with `--nodes`, or leave one out, with `--remove` if it was added earlier",
        .count - 1
    )]
    EvenNodes { count: usize, hosts: String },
    #[error(
        "`{0}` would run a node and a worker, so connectors could read the node's key and act as an admin: use separate hosts, or accept that with `--allow-shared-hosts`"
    )]
    SharedHost(String),
    #[error(
        "only {kept} of the cluster's {previous} nodes would stay, which is not a majority, so the cluster would lose its state: remove or replace one node at a time, and apply each step before the next. If the cluster has never started, delete its folder instead"
    )]
    LostMajority { kept: usize, previous: usize },
    #[error(
        "the cluster's only node cannot be replaced, because the new one would start empty: take a backup, write a new folder of the same name, and restore the backup there, as \"Back up and restore\" in docs/operate/recover.md describes. If the cluster has never started, delete its folder instead"
    )]
    OnlyNode,
    #[error(
        "`--ports` cannot change the cluster's ports, which are {0}, because its machines would lose each other: omit the option. If the cluster has never started, delete its folder instead"
    )]
    Ports(String),
}

impl Inventory {
    /// Returns a cluster without machines, which is named after its folder.
    pub(super) fn new(folder: &Path, ports: Ports) -> Result<Self, InventoryError> {
        let absolute = std::path::absolute(folder).unwrap_or_default();
        let name = absolute.file_name().unwrap_or_default().to_string_lossy();

        let is_valid = name.len() <= MAX_NAME_LENGTH
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        if !is_valid {
            return Err(InventoryError::Name(folder.to_owned()));
        }
        Ok(Self {
            name: name.into_owned(),
            ports,
            ..Self::default()
        })
    }

    /// Applies the options, and returns the removed machines. A host that the options omit stays: with a list of only
    /// the new nodes, those would form a second cluster.
    pub(super) fn update(&mut self, args: &InitArgs) -> Result<Vec<Machine>, InventoryError> {
        check_unique("--nodes", &args.nodes)?;
        check_unique("--workers", &args.workers)?;
        check_unique("--remove", &args.remove)?;
        if args.ports.is_some_and(|ports| ports != self.ports) {
            return Err(InventoryError::Ports(self.ports.to_string()));
        }

        let previous_nodes: Vec<u64> = self.nodes.keys().copied().collect();
        let mut removed = Vec::new();
        for host in &args.remove {
            removed.extend(self.remove(host)?);
        }

        for host in &args.nodes {
            self.add_node(host, args)?;
        }
        for host in &args.workers {
            self.add_worker(host, args)?;
        }
        for alias in &args.aliases {
            if !self.aliases.contains(alias) {
                self.aliases.push(alias.clone());
            }
        }

        if !args.brokers.is_empty() {
            self.brokers.clone_from(&args.brokers);
        }

        self.check_complete()?;
        self.check_nodes(&previous_nodes)?;
        Ok(removed)
    }

    /// Returns each machine once, nodes first.
    pub(super) fn machines(&self) -> Vec<Machine> {
        let other_workers = self.workers.iter().filter(|host| self.node_id(host).is_none());
        let hosts = self.nodes.values().chain(other_workers);
        hosts.map(|host| self.machine(host)).collect()
    }

    fn machine(&self, host: &Host) -> Machine {
        Machine {
            host: host.clone(),
            node: self.node_id(host),
            is_worker: self.workers.contains(host),
        }
    }

    fn node_id(&self, host: &Host) -> Option<u64> {
        self.nodes
            .iter()
            .find_map(|(id, node)| (node == host).then_some(*id))
    }

    /// Returns the host's machine, or `None` if the host was only an alias.
    fn remove(&mut self, host: &Host) -> Result<Option<Machine>, InventoryError> {
        let machine = self.machine(host);
        let is_machine = machine.node.is_some() || machine.is_worker;
        if !is_machine && !self.aliases.contains(host) {
            return Err(InventoryError::Unknown(host.to_string()));
        }

        self.nodes.retain(|_, node| node != host);
        self.workers.retain(|worker| worker != host);
        self.aliases.retain(|alias| alias != host);
        Ok(is_machine.then_some(machine))
    }

    fn add_node(&mut self, host: &Host, args: &InitArgs) -> Result<(), InventoryError> {
        if self.node_id(host).is_some() {
            return Ok(());
        }
        if self.workers.contains(host) && !args.allow_shared_hosts {
            return Err(InventoryError::SharedHost(host.to_string()));
        }

        self.last_node_id += 1;
        self.nodes.insert(self.last_node_id, host.clone());
        Ok(())
    }

    fn add_worker(&mut self, host: &Host, args: &InitArgs) -> Result<(), InventoryError> {
        if self.workers.contains(host) {
            return Ok(());
        }
        if self.node_id(host).is_some() && !args.allow_shared_hosts {
            return Err(InventoryError::SharedHost(host.to_string()));
        }

        self.workers.push(host.clone());
        Ok(())
    }

    fn check_complete(&self) -> Result<(), InventoryError> {
        for (what, count) in [
            ("nodes", self.nodes.len()),
            ("workers", self.workers.len()),
            ("brokers", self.brokers.len()),
        ] {
            if count == 0 {
                return Err(InventoryError::Missing(what));
            }
        }
        Ok(())
    }

    /// Checks the change from the nodes with these IDs to the current ones.
    fn check_nodes(&self, previous_ids: &[u64]) -> Result<(), InventoryError> {
        let previous = previous_ids.len();
        let kept = previous_ids
            .iter()
            .filter(|id| self.nodes.contains_key(id))
            .count();
        let has_added = self.nodes.len() > kept;

        // Two running nodes can agree on the removal of one, which is the last step of shrinking to a single node.
        let is_last_step = previous == 2 && !has_added;
        if previous == 1 && kept == 0 {
            return Err(InventoryError::OnlyNode);
        }
        if previous > 0 && kept * 2 <= previous && !is_last_step {
            return Err(InventoryError::LostMajority { kept, previous });
        }

        // A cluster that shrinks one node at a time passes through an even number.
        if has_added && self.nodes.len().is_multiple_of(2) {
            let hosts: Vec<_> = self.nodes.values().map(Host::to_string).collect();
            return Err(InventoryError::EvenNodes {
                count: hosts.len(),
                hosts: hosts.join(", "),
            });
        }
        Ok(())
    }
}

impl Machine {
    pub(super) fn roles(&self) -> String {
        match (self.node, self.is_worker) {
            (Some(id), true) => format!("node {id} and worker"),
            (Some(id), false) => format!("node {id}"),
            (None, _) => "worker".to_owned(),
        }
    }
}

fn check_unique(option: &'static str, hosts: &[Host]) -> Result<(), InventoryError> {
    for (index, host) in hosts.iter().enumerate() {
        if hosts[..index].contains(host) {
            let host = host.to_string();
            return Err(InventoryError::Duplicate { option, host });
        }
    }
    Ok(())
}
