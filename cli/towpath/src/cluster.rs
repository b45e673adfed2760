//! `towpath cluster init`: writes the files of a cluster's machines from a list of hosts. It contacts no machine.

mod address;
mod certificates;
mod folder;
mod inventory;
mod settings;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use towpath_transport::AuthorityError;
use towpath_types::SettingError;

use self::address::{Host, Ports};
use self::certificates::{Certificates, RENEWAL_DAYS};
use self::folder::{ADMIN_CERTIFICATE, ADMIN_PASSWORD, Folder};
use self::inventory::{Inventory, InventoryError, Machine};
use crate::certs::{CA, CertsError};
use crate::printer::Printer;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Writes each machine's settings, certificates and access file, with TLS and logins
    ///
    /// Run it again to add machines, or after you edit the shared files in the cluster's folder. It remembers the hosts,
    /// and keeps the certificate authority, the certificates and the passwords.
    Init(InitArgs),
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The cluster's folder. Its name is also used for the workers' group.id, the offsets topic and kcctl's context
    folder: PathBuf,
    /// Comma-separated host names or IP addresses of control plane nodes to add. The total must then be odd
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    nodes: Vec<Host>,
    /// Comma-separated host names or IP addresses of workers to add
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    workers: Vec<Host>,
    /// Kafka's brokers, as comma-separated HOST:PORT entries. Replaces the earlier list
    #[arg(long, value_delimiter = ',', value_parser = address::broker)]
    brokers: Vec<String>,
    /// Other names at which users reach the nodes, such as a load balancer's. Every node's certificate lists them
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    aliases: Vec<Host>,
    /// The nodes' REST, gRPC and Raft ports, and the workers' admin port. Only the first run can set them
    /// [default: 8083,7083,7084,8084]
    #[arg(long)]
    ports: Option<Ports>,
    /// Hosts or aliases to remove. Revokes a host's certificates, and deletes its folder
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    remove: Vec<Host>,
    /// Issue all certificates again, not only those in the last third of their lifetime. The old ones stay valid until they expire
    #[arg(long)]
    renew: bool,
    /// Allow a node and a worker on one host, although connectors can then read the node's key and act as an admin
    #[arg(long)]
    allow_shared_hosts: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InitError {
    #[error(transparent)]
    Inventory(#[from] InventoryError),
    #[error(
        "`{}` has no cluster.json: to change a cluster, check the folder's path; to create one, pass `--nodes`, `--workers` and `--brokers`, and no `--remove`",
        .0.display()
    )]
    NoCluster(PathBuf),
    #[error(
        "`{}` has the files of machines, but no cluster.json: put that file back, or delete the folder if the cluster has never started",
        .0.display()
    )]
    MissingInventory(PathBuf),
    #[error("the nodes would reject `{}`: {problem}", .file.display())]
    Access { file: PathBuf, problem: String },
    #[error("`{}` cannot be read", .0.display())]
    Read(PathBuf, #[source] io::Error),
    #[error("`{}` cannot be changed", .0.display())]
    Change(PathBuf, #[source] io::Error),
    #[error(
        "`{}` is missing: put it back, because a new certificate authority would not be trusted by the cluster",
        .0.display()
    )]
    MissingAuthority(PathBuf),
    #[error(
        "`{}` has edits that would be overwritten: make them in `{}`, and delete the edited file. Settings for one machine go below the last comment of its settings file",
        .file.display(), .shared.display()
    )]
    Edited { file: PathBuf, shared: PathBuf },
    #[error(
        "`{}` sets `{key}`, which comes from this command's options: remove it, or move it to the end of one machine's file",
        .file.display()
    )]
    GeneratedKey { file: PathBuf, key: String },
    #[error(transparent)]
    Certs(#[from] CertsError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error(transparent)]
    Pem(#[from] SettingError),
}

impl InitArgs {
    fn describes_new_cluster(&self) -> bool {
        !self.nodes.is_empty()
            && !self.workers.is_empty()
            && !self.brokers.is_empty()
            && self.remove.is_empty()
    }
}

pub(crate) fn run(command: &ClusterCommand, printer: &mut Printer) -> Result<(), InitError> {
    let ClusterCommand::Init(args) = command;
    printer.line(&init(args)?.join("\n"));
    Ok(())
}

/// Brings the cluster's folder up to date, and returns the lines to print.
fn init(args: &InitArgs) -> Result<Vec<String>, InitError> {
    let folder = Folder::new(&args.folder);
    let mut inventory = match folder.read_inventory()? {
        Some(inventory) => inventory,
        None if folder.has_cluster() => return Err(InitError::MissingInventory(args.folder.clone())),
        None if !args.describes_new_cluster() => return Err(InitError::NoCluster(args.folder.clone())),
        None => Inventory::new(&args.folder, args.ports.unwrap_or_default())?,
    };
    let removed = inventory.update(args)?;
    let machines = inventory.machines();

    folder.create()?;
    let mut certificates = Certificates::open(&folder, args.renew)?;
    folder.create_shared_files(&inventory.name)?;
    // Check before anything is revoked or replaced, so that a refusal leaves all machines as they were.
    folder.check_access_file()?;
    for machine in &machines {
        folder.check_edits(machine, &inventory)?;
    }

    let mut lines = Vec::new();
    for machine in &removed {
        certificates.revoke(machine)?;
        folder.remove(machine, &mut inventory)?;
        lines.push(describe_removal(machine));
    }
    // A removed node has the key, which can forge any user's session.
    if removed.iter().any(|machine| machine.node.is_some()) {
        folder.replace_session_key()?;
    }

    for machine in &machines {
        let is_new = !folder.of(&machine.host).exists();
        let mut changed = folder.write(machine, &mut inventory)?;
        changed.extend(certificates.issue_for(machine, &inventory.aliases)?);

        let outcome = match changed.as_slice() {
            _ if is_new => "created".to_owned(),
            [] => "unchanged".to_owned(),
            files => format!("updated {}", files.join(", ")),
        };
        let path = folder.of(&machine.host);
        lines.push(format!("{} ({}): {outcome}", path.display(), machine.roles()));
    }
    certificates.issue_for_admin()?;
    folder.write_inventory(&inventory)?;

    lines.push(String::new());
    if inventory.nodes.len().is_multiple_of(2) {
        lines.push("The number of nodes is even: add or remove one more node next.".to_owned());
    }
    lines.push(format!(
        "The first certificate to expire has {} days left. Run this command in its last {RENEWAL_DAYS} days to renew it.",
        certificates.fewest_days_left()
    ));
    lines.extend(next_steps(&folder, &inventory));
    Ok(lines)
}

fn describe_removal(machine: &Machine) -> String {
    let removed = format!("{} ({}): removed and revoked", machine.host, machine.roles());
    match machine.node {
        Some(id) => format!(
            "{removed}; run `kcctl cluster remove {id}` before you copy the folders. If this machine becomes a new node, empty its data directory first"
        ),
        None => removed,
    }
}

fn next_steps(folder: &Folder<'_>, inventory: &Inventory) -> Vec<String> {
    let mut lines = Vec::new();
    let password = folder.file(ADMIN_PASSWORD);
    if password.exists() {
        lines.push(format!(
            "The password of the user admin is in {}.",
            password.display()
        ));
    }

    let name = quoted(&inventory.name);
    let file = |name| quoted(&folder.file(name).to_string_lossy());
    let url = |host: &Host| format!("https://{}", host.with_port(inventory.ports.rest));
    let urls: Vec<_> = inventory.nodes.values().map(url).collect();
    lines.extend([
        "Copy each machine's folder to its /etc/towpath, and start the services. Then connect:".to_owned(),
        format!(
            "  kcctl config set-context {name} --ca-cert {} --client-cert {} \\",
            file(CA),
            file(ADMIN_CERTIFICATE)
        ),
        format!("    --cluster {}", quoted(&urls.join(","))),
        format!("  kcctl config use-context {name}"),
    ]);
    lines
}

/// Quotes a word for a POSIX shell, if it needs that.
fn quoted(word: &str) -> String {
    if word
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_.,:/".contains(c))
    {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
