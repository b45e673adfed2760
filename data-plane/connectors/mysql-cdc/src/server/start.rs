//! Decides where a stream starts, and checks that the server still has everything after that.

use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Flavor, Gtid, GtidSet, Start};

use super::database::Database;
use super::position::Position;
use crate::settings::Settings;

/// Why the server cannot send every change after a position.
pub(crate) struct Gap(pub(crate) String);

/// The GTIDs after which a stream resumes, unless it resumes by file.
fn resumed_gtids<'a>(position: &'a Position, settings: &Settings) -> Option<&'a GtidSet> {
    position
        .gtids
        .as_ref()
        .filter(|set| !set.is_empty() && !settings.gtids.is_ignored)
}

/// Returns the transactions that MySQL has purged although the connector needs them and has not read them.
pub(crate) fn unread(purged: &GtidSet, position: &Position, settings: &Settings) -> Option<GtidSet> {
    let mut unread = purged.subtract(resumed_gtids(position, settings)?);
    unread.retain_sources(&|source| settings.gtids.admits(source));
    (!unread.is_empty()).then_some(unread)
}

/// Finds where the stream starts, or the gap that prevents it. GTIDs are preferred, because they are also valid on
/// another server. The server itself checks a file position.
pub(crate) async fn find(database: &mut Database, position: &Position) -> Result<Result<Start, Gap>> {
    let settings = database.settings.clone();
    let stored = resumed_gtids(position, &settings);
    // Read the committing transactions before the executed ones, so that none is missed while it moves from one set to
    // the other.
    let committing = committing(database).await?;
    let end = database.log_end().await?;
    let executed = match settings.class.flavor() {
        Flavor::MySql => end.gtids,
        Flavor::MariaDb => Some(GtidSet::parse(
            Flavor::MariaDb,
            &database.variable("gtid_binlog_pos").await?,
        )?),
    };

    let (Some(stored), Some(executed)) = (stored, executed) else {
        // Check the position here, because the protocol cannot send one beyond 4 GiB. The stream would instead skip
        // changes until it reached that position.
        if *end.file == *position.file && end.position < position.pos {
            return Ok(Err(Gap(format!("that file ends at {}", end.position))));
        }
        return Ok(Ok(Start::File {
            name: position.file.to_string(),
            position: position.pos,
        }));
    };

    let admitted = |mut set: GtidSet| {
        set.retain_sources(&|source| settings.gtids.admits(source));
        set
    };
    let mut missing = admitted(stored.clone()).subtract(&executed).subtract(&committing);
    if !missing.is_empty() && settings.class.flavor() == Flavor::MariaDb {
        remove_logged(database, &mut missing).await?;
    }
    // Report a gap if the server is writable, because it is then not catching up: it was promoted without these
    // transactions, or its binlog was reset.
    if !missing.is_empty() && matches!(&*database.variable("read_only").await?, "0" | "OFF") {
        return Ok(Err(Gap(format!(
            "it does not have the transactions {missing}, which the connector has already read"
        ))));
    }
    if !missing.is_empty() {
        return Err(ConnectorError::retriable(format!(
            "the read-only server {} does not have the transactions {missing}, which the connector has already read; \
             waiting for it to replicate them",
            settings.connection
        )));
    }

    if settings.class.flavor() == Flavor::MariaDb {
        return Ok(Ok(Start::Gtids(stored.clone())));
    }

    let purged = GtidSet::parse(Flavor::MySql, &database.variable("gtid_purged").await?)?;
    if let Some(lost) = unread(&purged, position, &settings) {
        return Ok(Err(Gap(format!("it has purged the transactions {lost}"))));
    }
    Ok(Ok(Start::Gtids(stored.union(&purged))))
}

/// Removes from `missing` the transactions that MariaDB has logged although their domain ends with a lower sequence
/// number, as on a replica with its own writes. `gtid_binlog_state` lists the last transaction of each server.
async fn remove_logged(database: &mut Database, missing: &mut GtidSet) -> Result<()> {
    let state = database.variable("gtid_binlog_state").await?;
    for entry in state.split(',').filter(|entry| !entry.is_empty()) {
        let source = Gtid::parse(Flavor::MariaDb, entry)?.source();
        let mut own = missing.clone();
        own.retain_sources(&|other| other == source);
        if own.is_subset_of(&GtidSet::parse(Flavor::MariaDb, entry)?) {
            missing.retain_sources(&|other| other != source);
        }
    }
    Ok(())
}

/// The transactions that the server may have logged and sent, but that are not yet in `gtid_executed`.
async fn committing(database: &mut Database) -> Result<GtidSet> {
    let flavor = database.settings.class.flavor();
    if flavor == Flavor::MariaDb || database.connection.flavor() == Flavor::MariaDb {
        return Ok(GtidSet::empty(flavor));
    }
    let owned = database.variable("gtid_owned").await?;
    // Each number is followed by `#` and the id of a thread.
    let mut parts = owned.split('#');
    let first = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit()));
    Ok(GtidSet::parse(
        flavor,
        &[first].into_iter().chain(rest).collect::<String>(),
    )?)
}
