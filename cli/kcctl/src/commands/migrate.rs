//! `migrate`: moves connectors between a live Kafka Connect cluster and Towpath, through their public APIs.

mod args;
mod debezium;
mod fit;
mod handover;
mod journal;
mod offsets;
mod place;
mod plan;
mod sample;
mod shadow;
mod sides;
mod watch;

pub(crate) use args::MigrateCommand;

use self::args::MoveArgs;
use self::handover::Handover;
use self::journal::Journal;
use self::sides::Sides;
use super::selection::deduplicated;
use crate::args::GlobalArgs;
use crate::failure::{CommandError, MigrateError, Side};
use crate::session::Session;
use crate::untrusted_text::{sanitize, sanitize_line};

pub(super) async fn run(
    towpath: &Session<'_>,
    global: &GlobalArgs,
    command: MigrateCommand,
) -> Result<(), CommandError> {
    let (args, to) = match command {
        MigrateCommand::Plan {
            scope,
            verbose,
            output,
        } => {
            let sides = Sides::open(towpath, global, &scope.connect).await?;
            let journal = Journal::read(&scope.journal, &sides)?;
            let names = names(&sides, &scope.names).await?;
            return plan::print(&sides, &journal, &names, scope.accepted, verbose, output).await;
        }
        MigrateCommand::Shadow(args) => {
            let sides = Sides::open(towpath, global, &args.connect).await?;
            let names = names(&sides, &args.names).await?;
            return Box::pin(shadow::run(&sides, &names, &args)).await;
        }
        MigrateCommand::Run(args) => (args, Side::Towpath),
        MigrateCommand::Rollback(args) => (args, Side::Connect),
    };

    let sides = Sides::open(towpath, global, &args.scope.connect).await?;
    tokio::select! {
        moved = move_all(&sides, &args, to) => moved,
        Ok(()) = tokio::signal::ctrl_c() => {
            towpath.printer.warning("interrupted; a connector may be stopped in both clusters until you repeat this command");
            Err(CommandError::Reported)
        }
    }
}

/// Returns the connectors to move. Checks every name first, so that a typo does not end the command halfway.
async fn names(sides: &Sides<'_>, given: &[String]) -> Result<Vec<String>, CommandError> {
    let mut known = sides.connect.cluster.names().await?;
    known.sort();
    match given.iter().find(|name| !known.contains(name)) {
        Some(unknown) => Err(MigrateError::Unknown(unknown.clone()).into()),
        None if given.is_empty() => Ok(known),
        None => Ok(deduplicated(given)),
    }
}

async fn move_all(sides: &Sides<'_>, args: &MoveArgs, to: Side) -> Result<(), CommandError> {
    let printer = sides.towpath.printer;
    let mut names = names(sides, &args.scope.names).await?;
    let _lock = journal::lock(&args.scope.journal)?;
    let mut journal = Journal::read(&args.scope.journal, sides)?;

    // Resume an interrupted move first, because its connector may be stopped in both clusters.
    names.sort_by_key(|name| journal.unfinished(name).is_none());
    let report = |name: &str, what: &str, failure: CommandError| {
        let message = sanitize(&format!("connector \"{name}\" {what}: {}", failure.message()));
        printer.error(&message, &[], failure.hint().as_deref());
    };

    let mut moved = 0;
    for name in &names {
        let mut handover = Handover {
            sides,
            journal: &mut journal,
            name,
            watch: args.watch,
            offsets_from: args.offsets_from,
            accepted: args.scope.accepted,
            is_located: false,
        };
        let Err(failure) = handover.move_to(to).await else {
            moved += 1;
            continue;
        };

        report(name, &format!("did not complete its move to {to}"), failure);
        let Some(entry) = handover.to_recover() else {
            continue;
        };
        if let Err(failure) = handover.recover(entry, to).await {
            report(name, "could not be restored", failure);
        }
        // The cause may affect every connector, so stop here, unless this connector had already failed before the move.
        if to == Side::Towpath && !entry.had_failed {
            break;
        }
    }

    printer.note(&format!("Done: {moved} of {} connector(s) in {to}", names.len()));
    for name in journal.unfinished_names() {
        printer.warning(&format!(
            "the move of connector \"{}\" is unfinished, so it may not be running; finish it with `kcctl migrate run` \
             or `kcctl migrate rollback`",
            sanitize_line(name)
        ));
    }

    if moved == names.len() {
        Ok(())
    } else {
        Err(CommandError::Reported)
    }
}
