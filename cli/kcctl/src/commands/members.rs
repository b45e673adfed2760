//! `cluster members`, `cluster add`, `cluster remove` and `cluster identity`.

use super::get::print_table;
use super::{Session, backup};
use crate::api::{Identity, Member, MemberChange};
use crate::args::{AddArgs, IdentityArgs, MembersCommand, OutputArgs};
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::style::Style;
use crate::table::{self, Column};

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
            session
                .cluster
                .change_members(MemberChange::Remove { node })
                .await?;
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
    match output.output.unwrap_or_default() {
        Format::Table => print_table(session, &member_table(&members, session.printer.style())),
        format => output::print(session.printer, format, &members),
    }
    Ok(())
}

fn member_table(members: &[Member], style: Style) -> String {
    let columns = [
        Column::new("NODE"),
        Column::new("ROLE"),
        Column::new("PEER ADDRESS"),
        Column::new("GRPC ADDRESS"),
    ];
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
    let AddArgs {
        node,
        peer_address,
        api_address,
    } = args;
    session.printer.waiting_for(format!("node {node} to catch up"));
    let change = MemberChange::Add {
        node,
        peer_address,
        api_address,
    };
    session.cluster.change_members(change).await?;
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
    match args.output.output.unwrap_or_default() {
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
