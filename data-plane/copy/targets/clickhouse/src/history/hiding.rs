//! Hides in a history what a later mask, exclusion or row condition hides in its table.
//!
//! The history table's comment records the [`Rules`] that its rows follow, because the table outlasts its storage. The
//! sink knows neither masks nor conditions, so it cannot apply them to old rows. It erases a newly hidden column, and
//! *withholds* the rows that predate a condition: the view omits them until the user has chosen which to keep.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::Table;
use towpath_copy::sink::{Place, TargetError};
use uuid::Uuid;

use super::can_keep;
use crate::catalog::{Catalog, Columns};
use crate::client::Client;
use crate::errors::{ForTable, Result};
use crate::names::{history_view_name, stem};
use crate::sql::{list, literal};
use crate::state::State;
use crate::storage::history::{STATUS, field_name, is_kept, prepare_sql, table_name};
use crate::storage::{LOAD_PREFIX, Storage};
use crate::values::Scalar;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Hiding {
    Truncated,
    Masked,
    Excluded,
}

/// What the source hides of a table. Later releases must read this format.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Rules {
    condition: u32,
    /// The hidden columns, by their current names.
    hidden: BTreeMap<String, Hiding>,
    /// The current name of each field, by its name in the storage.
    aliases: BTreeMap<String, String>,
    has_withheld_rows: bool,
}

impl Rules {
    fn new(definition: &Table, storage: &Storage) -> Self {
        let fields = storage.fields.iter();
        let aliases: BTreeMap<_, _> = fields
            .map(|field| (field.name.clone(), field.alias.clone()))
            .collect();

        let secrets = definition.secrets.clone().unwrap_or_default();
        let truncated = secrets
            .truncated
            .into_iter()
            .map(|name| (name, Hiding::Truncated));
        let hidden = secrets.hidden.into_iter().map(|name| {
            let is_copied = aliases.values().any(|alias| *alias == name);
            (
                name,
                if is_copied {
                    Hiding::Masked
                } else {
                    Hiding::Excluded
                },
            )
        });
        Self {
            condition: definition.condition,
            hidden: truncated.chain(hidden).collect(),
            aliases,
            has_withheld_rows: false,
        }
    }

    fn hiding(&self, field: &str) -> Option<Hiding> {
        match self.aliases.get(field) {
            Some(alias) => self.hidden.get(alias).copied(),
            None => self
                .hidden
                .keys()
                .any(|name| stem(name) == field)
                .then_some(Hiding::Excluded),
        }
    }

    /// Returns the `fields` of which these rules hide more than `earlier` did.
    fn newly_hidden<'a>(&self, earlier: &Self, fields: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
        let has_new_rule = self
            .hidden
            .iter()
            .any(|(name, hiding)| earlier.hidden.get(name) < Some(hiding));
        let is_hidden = |field: &&str| {
            // A field that vanishes as a rule appears may be that rule's column under an earlier name.
            let has_vanished = earlier.aliases.contains_key(*field) && !self.aliases.contains_key(*field);
            self.hiding(field) > earlier.hiding(field) || (has_new_rule && has_vanished)
        };
        fields.filter(is_hidden).map(str::to_owned).collect()
    }

    fn to_sql(&self) -> String {
        literal(&json!(self).to_string())
    }
}

/// Applies the rules of a loaded table to its history. `replaced` is the table that the load replaces. Returns the
/// fields of that table whose values must not enter the history.
pub(crate) async fn restrict_history(
    state: &State,
    place: &Place,
    new: &Storage,
    replaced: Option<(&Table, &Storage)>,
) -> Result<BTreeSet<String>> {
    let client = &state.client;
    let table = table_name(new);
    let query = format!(
        "SELECT comment FROM system.tables WHERE database = {} AND name = {}",
        literal(&client.storage_database),
        literal(&table)
    );
    let comment = client.query::<(String,)>(&query).await?.pop();
    if comment.is_none() && !is_kept(place) {
        return Ok(BTreeSet::new());
    }

    let mut rules = Rules::new(&place.definition, new);
    let mut earlier = Rules::default();
    let mut omitted = BTreeSet::new();
    if let Some((definition, old)) = replaced {
        earlier = Rules::new(definition, old);
        omitted = rules.newly_hidden(&earlier, old.fields.iter().map(|field| field.name.as_str()));
        if definition.generation != place.definition.generation && can_keep(&state.client, place, old).await?
        {
            omitted.extend(find_shortened(&state.client, place, &rules, old, new).await?);
        }
    }
    let Some((comment,)) = comment else {
        return Ok(omitted);
    };

    let earlier = serde_json::from_str(&comment).unwrap_or(earlier);
    let columns = Columns::read(client, &client.storage_database).await?;
    let mut erased = rules.newly_hidden(&earlier, columns.names(&table).filter_map(field_name));
    erased.extend(omitted.iter().cloned());

    let withholds = ![0, earlier.condition].contains(&rules.condition);
    rules.has_withheld_rows = withholds || earlier.has_withheld_rows;
    let mut replacements = erasures(&columns, &table, &erased);
    replacements.extend(withholds.then(|| format!("'withheld' AS {STATUS}")));
    rewrite_history(state, place, new, &rules, replacements).await?;
    Ok(omitted)
}

/// Erases the columns that were excluded without a reload, and reports withheld rows.
pub(crate) async fn check_hidden_data(
    state: &State,
    place: &Place,
    storage: &Storage,
    catalog: &Catalog,
    columns: &Columns,
) -> Result<Option<Finding>> {
    let table = table_name(storage);
    let Some(found) = catalog.tables.get(&table) else {
        return Ok(None);
    };
    let earlier: Rules = serde_json::from_str(&found.comment).unwrap_or_default();
    let mut rules = Rules::new(&place.definition, storage);

    // A new mask needs a reload. One that appears here was only not recorded, so its column has masked values.
    let mut erased = rules.newly_hidden(&earlier, columns.names(&table).filter_map(field_name));
    erased.retain(|field| !rules.aliases.contains_key(field));

    let outcome = async {
        rules.has_withheld_rows =
            earlier.has_withheld_rows && has_withheld_rows(&state.client, place, &table).await?;
        if rules == earlier && erased.is_empty() {
            return Ok(());
        }
        rewrite_history(state, place, storage, &rules, erasures(columns, &table, &erased)).await
    };
    let outcome = outcome.await;

    let table = state.client.table(&table);
    let (message, fix) = match outcome {
        Ok(()) if rules.has_withheld_rows => (
            format!(
                "\"{}\" omits the rows that were deleted before its table's row condition changed, because the sink \
                 cannot test them",
                history_view_name(&storage.view)
            ),
            format!(
                "to keep only those that meet CONDITION, run in ClickHouse: ALTER TABLE {table} UPDATE {STATUS} = \
                 'shown' WHERE {STATUS} = 'withheld' AND (CONDITION); ALTER TABLE {table} DELETE WHERE {STATUS} = \
                 'withheld'"
            ),
        ),
        Ok(()) => return Ok(None),
        Err(TargetError::Table(fault)) => (
            format!(
                "the table's masks and exclusions cannot be applied to {table}: {}",
                fault.problem.reason
            ),
            fault.problem.fix,
        ),
        Err(error) => return Err(error),
    };
    Ok(Some(Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Degraded,
        message,
        fix,
    )))
}

async fn has_withheld_rows(client: &Client, place: &Place, table: &str) -> Result<bool> {
    let query = format!(
        "SELECT 1 FROM {} WHERE {STATUS} = 'withheld' LIMIT 1",
        client.table(table)
    );
    let rows = client.query::<(u8,)>(&query).await.for_table(place)?;
    Ok(!rows.is_empty())
}

/// Returns the truncated fields whose rule now keeps less. The definition lacks that length, so this looks for an old
/// value that continues one of the longest new ones.
async fn find_shortened(
    client: &Client,
    place: &Place,
    rules: &Rules,
    old: &Storage,
    new: &Storage,
) -> Result<Vec<String>> {
    let mut shortened = Vec::new();
    for field in &old.fields {
        if rules.hiding(&field.name) != Some(Hiding::Truncated) {
            continue;
        }

        let unit = if field.data_type.scalar == Scalar::Binary {
            ""
        } else {
            "UTF8"
        };
        let value = format!("toString({})", field.quoted());
        let [old, new] = [old, new].map(|storage| client.table(&storage.table));
        let query = format!(
            "WITH (SELECT max(length{unit}({value})) FROM {new}) AS _longest SELECT 1 FROM {old} \
             WHERE length{unit}({value}) > _longest AND left{unit}({value}, _longest) IN (SELECT {value} FROM {new}) \
             LIMIT 1"
        );
        if !client.query::<(u8,)>(&query).await.for_table(place)?.is_empty() {
            shortened.push(field.name.clone());
        }
    }
    Ok(shortened)
}

/// Changes the history's rows and its recorded rules at once. `replacements` have the form `VALUE AS COLUMN`.
async fn rewrite_history(
    state: &State,
    place: &Place,
    storage: &Storage,
    rules: &Rules,
    replacements: Vec<String>,
) -> Result<()> {
    let client = &state.client;
    let table = client.table(&table_name(storage));
    let mut last = format!("ALTER TABLE {table} MODIFY COMMENT {}", rules.to_sql());
    if !replacements.is_empty() {
        // Copy the table, because a mutation cannot change `_id`. The next inspection drops the old one by its name.
        let copy = client.table(&format!("{LOAD_PREFIX}{}", Uuid::new_v4().simple()));
        let create = format!("CREATE TABLE {copy} AS {table} COMMENT {}", rules.to_sql());
        let insert = format!(
            "INSERT INTO {copy} SELECT * REPLACE ({}) FROM (SELECT * FROM {table} FINAL WHERE {STATUS} != 'undone')",
            list(replacements)
        );
        for statement in prepare_sql(client, storage).into_iter().chain([create, insert]) {
            client.execute(statement).await.for_table(place)?;
        }
        last = format!("EXCHANGE TABLES {table} AND {copy}");
    }

    state.check_fence().await?;
    client.execute(last).await.for_table(place)
}

/// Returns the replacements that erase `fields` from the history `table`.
fn erasures(columns: &Columns, table: &str, fields: &BTreeSet<String>) -> Vec<String> {
    let erased = columns
        .names(table)
        .filter(|name| field_name(name).is_some_and(|field| fields.contains(field)));
    let mut replacements: Vec<_> = erased
        .map(|name| format!("NULL AS {}", quote_identifier(name)))
        .collect();
    if !replacements.is_empty() {
        // A row's hash would confirm a guess of the erased value.
        replacements.push("randomFixedString(16) AS _id".to_owned());
    }
    replacements
}
