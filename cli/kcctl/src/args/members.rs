//! Arguments of the commands for the control plane.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::OutputArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum MembersCommand {
    /// Lists the nodes
    #[command(alias = "list")]
    Members(OutputArgs),
    /// Adds a node to the control plane and waits until it has caught up
    ///
    /// The node must be running and must not belong to a group yet. A node started with `--join` adds itself, so this
    /// command is not needed for it.
    Add(AddArgs),
    /// Removes a node from the control plane, whether or not it is running
    ///
    /// The request is rejected if too many of the remaining nodes are unreachable, because a group without a majority
    /// cannot add nodes again. To replace a node that has lost its data, first add a node with an empty data directory
    /// and a new number, then remove the old one.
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
