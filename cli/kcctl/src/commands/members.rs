//! `cluster members`, `cluster add`, `cluster remove` and `cluster identity`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use towpath_wire::v1;

use super::backup;
use super::get::print_table;
use crate::api::{Identity, Member};
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::style::Style;
use crate::table::{self, Column};

#[derive(Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// Lists the nodes
    #[command(alias = "list")]
    Members(OutputArgs),
    /// Adds a node to the control plane and waits until it has caught up
    ///
    /// The node must be running and must not belong to another group. An empty node with `--initial-members` or
    /// `--join` adds itself, so this command is not needed for it.
    Add(AddArgs),
    /// Removes a node from the control plane, whether or not it is running
    ///
    /// The request is rejected if too many of the remaining nodes are unreachable, because a group without a majority
    /// cannot add nodes again. A node that has only lost its data need not be removed: start it again, and the leader
    /// replaces it.
    Remove {
        /// Number of the node
        #[arg(value_name = "NODE")]
        node: u64,
    },
    /// Shows or changes the `group.id` and Kafka cluster id that workers must have
    ///
    /// The first worker sets both, and workers with other values are rejected. Change them when you deliberately move
    /// to another Kafka cluster or group. Connected workers that no longer match are disconnected and stop their tasks.
    Identity(IdentityArgs),
    /// Saves the cluster state to a file from which a new control plane can be restored
    ///
    /// The backup contains connectors, their states, source offsets and logger levels. Configurations are stored as
    /// submitted, including secrets. To restore it, start a node with an empty data directory for the first time with
    /// `towpath-control-plane --restore FILE`. With several nodes, do this on the node with the lowest number.
    /// `towpath-control-plane --list-backup FILE` lists its connectors.
    ///
    /// A backup needs a majority of the nodes. Without a majority, stop a node and run `towpath-control-plane
    /// --export-backup FILE` on it.
    Backup {
        /// The file to write; an existing file is replaced
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Explains how to restore a backup; a control plane node does this on its first start, not kcctl
    Restore {
        /// The backup file
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Number of the node
    #[arg(value_name = "NODE")]
    pub(crate) node: u64,
    /// Address at which the other nodes reach the node, host:port
    #[arg(value_name = "PEER ADDRESS")]
    pub(crate) peer_address: String,
    /// Address at which clients and workers reach the node, host:port
    #[arg(value_name = "GRPC ADDRESS")]
    pub(crate) api_address: String,
}

#[derive(Debug, Args)]
pub(crate) struct IdentityArgs {
    /// Accept workers with this `group.id` from now on
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) group_id: Option<String>,
    /// Accept workers of the Kafka cluster with this id from now on; a refused worker logs its id
    #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) kafka_cluster_id: Option<String>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, command: MembersCommand) -> Result<(), CommandError> {
    match command {
        MembersCommand::Members(output) => list(session, output).await,
        MembersCommand::Add(args) => add(session, args).await,
        MembersCommand::Identity(args) => identity(session, args).await,
        MembersCommand::Backup { file } => backup::save(session, &file).await,
        // Already handled by `commands::run`, because it needs no cluster.
        MembersCommand::Restore { .. } => Ok(()),
        MembersCommand::Remove { node } => {
            let members = session.cluster.members().await?;
            let is_member = members.iter().any(|member| member.node == node);
            session.cluster.remove_member(node).await?;
            session.printer.note(&if is_member {
                format!("Removed node {node} from the group")
            } else {
                format!("Nothing to remove: node {node} is not in the group")
            });
            Ok(())
        }
    }
}

async fn list(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    let members = session.cluster.members().await?;
    match output.format() {
        Format::Table => print_table(session, &member_table(&members, session.printer.style())),
        format => output::print(session.printer, format, &members),
    }
    Ok(())
}

fn member_table(members: &[Member], style: Style) -> String {
    let columns = ["NODE", "ROLE", "PEER ADDRESS", "GRPC ADDRESS"].map(Column::new);
    let row = |member: &Member| {
        let role = match (member.leader, member.silent, member.votes) {
            (true, _, _) => "LEADER",
            (false, true, _) => "SILENT",
            (false, false, true) => "FOLLOWER",
            (false, false, false) => "LEARNER",
        };
        vec![
            member.node.to_string(),
            role.to_owned(),
            member.peer_address.clone(),
            member.api_address.clone(),
        ]
    };
    table::render(&columns, &members.iter().map(row).collect::<Vec<_>>(), style)
}

async fn add(session: &Session<'_>, args: AddArgs) -> Result<(), CommandError> {
    let node = args.node;
    session.printer.waiting_for(format!("node {node} to catch up"));
    let request = v1::AddMemberRequest {
        node,
        peer_address: args.peer_address,
        api_address: args.api_address,
    };
    session.cluster.add_member(request).await?;
    session
        .printer
        .note(&format!("Node {node} is a member of the group"));
    Ok(())
}

async fn identity(session: &Session<'_>, args: IdentityArgs) -> Result<(), CommandError> {
    let change = Identity {
        group_id: args.group_id,
        kafka_cluster_id: args.kafka_cluster_id,
    };
    let identity = session.cluster.identity(change).await?;
    match args.output.format() {
        Format::Table => {
            let columns = [Column::new("GROUP ID"), Column::new("KAFKA CLUSTER ID")];
            let row = [identity.group_id, identity.kafka_cluster_id]
                .map(|part| part.unwrap_or_else(|| "-".to_owned()));
            print_table(
                session,
                &table::render(&columns, &[row.to_vec()], session.printer.style()),
            );
        }
        format => output::print(session.printer, format, &identity),
    }
    Ok(())
}
