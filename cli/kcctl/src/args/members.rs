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
    /// Takes a node into the group, and waits until it has caught up
    ///
    /// The node has to run and to be in no group yet: started with `--join`, it asks by itself and this is not needed.
    Add(AddArgs),
    /// Takes a node out of the group, dead or alive
    ///
    /// It is refused if too many of those that remain do not answer: a group without a majority can take nobody in again. A node
    /// that has lost its data is taken out when another one, with an empty data directory and a new number, has joined.
    Remove {
        /// Number of the node
        #[arg(value_name = "NODE")]
        node: u64,
    },
    /// Shows or changes the `group.id` and Kafka cluster id that workers must have
    ///
    /// The first worker sets both, and workers with other values are refused. Change them when the cluster moves to another
    /// Kafka or group on purpose. Connected workers that no longer match are disconnected and stop their tasks.
    Identity(IdentityArgs),
    /// Saves the state of the whole cluster to a file, from which a new control plane can begin
    ///
    /// Connectors, their states, source offsets and logger levels are in it; configurations as they were submitted, with the
    /// secrets in them. It is restored at the first start of a node with an empty data directory:
    /// `towpath-control-plane --restore FILE`, and of several nodes at that of the one with the lowest number.
    ///
    /// This needs a majority of the nodes. Without one, stop a node and run `towpath-control-plane --export-backup FILE` there.
    Backup {
        /// The file; one that is there is replaced
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Says how a new control plane begins with a backup: a node does that at its first start, not this client
    Restore {
        /// The file
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Number of the node
    #[arg(value_name = "NODE")]
    pub(crate) node: u64,
    /// Where the other nodes reach it, host:port
    #[arg(value_name = "PEER ADDRESS")]
    pub(crate) peer_address: String,
    /// Where clients and workers reach it, host:port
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
