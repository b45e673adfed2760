//! Lets a new sink adopt the tables that an earlier sink with the same name copied from the same source.
//! Runs during validation.

mod secrets;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use towpath_connect::copy::target_check;
use towpath_connect::{ConfigMap, ConfigWarning};

use crate::keys::{CHECK_FINGERPRINT, CHECK_RELEASED, CHECK_TABLES, ORDERED};
use crate::messages::{Name, Table};
use crate::sink::{Stored, TableCopy};
use crate::translation::decode_definitions;

/// How long to wait for a commit that reveals another running sink. Even an idle sink commits every second.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);
const MAX_LISTED_TABLES: usize = 10;
/// The key of the warning about the tables that the earlier pipeline did not select.
pub const UNSELECTED: &str = "table.include.list";
/// A sink rewrites its state with every commit, so it does not store a longer include list.
const MAX_STORED_INCLUSIONS: usize = 32;
/// Starts the expression that matches the tables outside an include list. The other expressions start with flags.
const OUTSIDE_PREFIX: &str = "(?!";

/// Returns the expressions that a target stores for the tables that a source omits: the `exclusions`, and one for the
/// tables that no inclusion matches. With too many inclusions, that one matches every table.
pub fn omitted_tables(exclusions: &[String], inclusions: &[String]) -> Vec<String> {
    let outside = match inclusions.len() {
        0 => None,
        1..=MAX_STORED_INCLUSIONS => {
            let groups = Vec::from_iter(inclusions.iter().map(|text| format!("(?i:{text})")));
            Some(format!("{OUTSIDE_PREFIX}(?:{})$).*", groups.join("|")))
        }
        _ => Some(format!("{OUTSIDE_PREFIX}$).*")),
    };
    exclusions.iter().cloned().chain(outside).collect()
}

/// Identifies a source server. Includes the address, because clones (and MariaDB servers by default) share one `identity`.
/// Targets store the result, and `towpath-pipelines` computes it too, so the formula cannot change.
pub fn fingerprint(identity: &dyn Display, address: &dyn Display) -> u32 {
    crc32fast::hash(format!("{identity}@{address}").as_bytes()).max(1)
}

/// The source of a new sink.
#[derive(Debug, Default)]
pub struct Adopter {
    pub fingerprint: u32,
    /// The source's definitions of the tables that it would copy.
    pub definitions: Vec<Table>,
}

/// The source, if the validation is for a new sink.
pub fn requested(config: &ConfigMap) -> Option<Adopter> {
    let check = target_check(config);
    let fingerprint = check.adoptable_source?;
    let decoded = check.schema.definitions.as_deref().and_then(decode_definitions);
    Some(Adopter {
        fingerprint,
        definitions: decoded.unwrap_or_default().1,
    })
}

/// Returns the source names of the `tables` that `stored` lists as copies from this source, and adds a warning for
/// [`CHECK_FINGERPRINT`] if the sink can adopt them, and one for [`CHECK_RELEASED`] if their pipeline was removed. A warning
/// for [`UNSELECTED`] names the tables that the earlier selection omitted. `later` rereads the state, to detect another running sink.
///
/// # Errors
/// If `later` fails.
pub async fn find_own<E>(
    adopter: Adopter,
    tables: &[(Name, Table)],
    stored: &Stored,
    later: impl Future<Output = Result<Stored, E>>,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<BTreeSet<Name>, E> {
    let Ok(state) = stored.decode() else {
        return Ok(BTreeSet::new());
    };

    let mut copies = BTreeSet::new();
    // Skip the tables that are left over from an earlier source.
    let is_from_source =
        |table: &&TableCopy| table.progress.id.is_some() || table.progress.is_from_same_source;
    for table in state.tables.iter().filter(is_from_source) {
        let source = table
            .translation
            .as_ref()
            .and_then(|it| it.source.as_ref()?.name.as_ref());
        copies.insert((source.unwrap_or(table.name()), Some(table.name())));
    }

    let is_same_source = state.stream.fingerprint == adopter.fingerprint;
    let mut own = BTreeSet::new();
    for (source, table) in tables {
        if is_same_source && copies.contains(&(source, table.name.as_ref())) {
            own.insert(source.clone());
        }
    }

    // Removing a pipeline clears `origin`. If it is still set, the earlier sink may be running.
    let is_released = state.stream.origin.is_empty();
    if !is_released {
        tokio::time::sleep(OBSERVATION_TIME).await;
        if later.await?.token != stored.token {
            let message = "another process runs a pipeline of this name into this target; stop it first";
            warnings.push(ConfigWarning::new(CHECK_TABLES, message));
            return Ok(own);
        }
    }

    // The earlier pipeline's rules are gone, so only the copy shows that a condition was forgotten.
    let filtered = state.tables.iter().filter_map(|table| table.visible.as_deref());
    let filtered: BTreeSet<_> = filtered
        .filter(|visible| visible.condition != 0)
        .map(|visible| &visible.name)
        .collect();
    for (source, table) in tables {
        if own.contains(source) && table.condition == 0 && filtered.contains(&table.name) {
            let message = format!(
                "the earlier copy of table \"{source}\" has a row condition, but this pipeline would copy all rows; \
                 repeat its `--where`, or give it a condition that all rows meet, such as `id IS NOT NULL`"
            );
            warnings.push(ConfigWarning::new(ORDERED, message));
        }
    }

    if is_same_source {
        let earlier = Vec::from_iter(state.tables.iter().filter(is_from_source));
        warnings.extend(secrets::find_forgotten(
            &earlier,
            &state.stream.exclusions,
            &adopter.definitions,
        ));
    }

    if !own.is_empty() {
        copies.retain(|(source, _)| !own.contains(*source));
        let leftovers = Vec::from_iter(
            copies
                .iter()
                .filter_map(|(_, name)| name.map(ToString::to_string)),
        );
        let message = format!(
            "the pipeline adopts its earlier copy of {} table(s), which stays readable until a reload replaces it{}",
            own.len(),
            describe_leftovers(&leftovers)
        );
        warnings.push(ConfigWarning::new(CHECK_FINGERPRINT, message));
        if is_released {
            warnings.push(ConfigWarning::new(
                CHECK_RELEASED,
                "the earlier copy's pipeline was removed",
            ));
        }
    }
    Ok(own)
}

/// Returns the end of the warning, which lists the tables that are not adopted, such as those that the source has dropped.
fn describe_leftovers(names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    format!(
        "; these earlier copies are not adopted, and stay in the target without updates: {}",
        listed(names)
    )
}

fn listed(names: &[String]) -> String {
    match names.len() {
        0..=MAX_LISTED_TABLES => names.join(", "),
        count => format!(
            "{} and {} more",
            names[..MAX_LISTED_TABLES].join(", "),
            count - MAX_LISTED_TABLES
        ),
    }
}
