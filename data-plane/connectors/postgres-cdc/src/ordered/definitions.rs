//! Builds the stream's table definitions from a survey, after column filters and masks. The number of queries does not
//! depend on the number of tables, and no query waits for a locked table. The session must have been set up with
//! [`crate::server::database::prepare_ordered_session`].

mod conditions;
mod expressions;
mod flaws;
mod foreign_keys;
mod hiding;
mod indexes;
mod types;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::str::FromStr;

use futures::try_join;
use towpath_cdc::TextMask;
use towpath_cdc::hidden::Mark;
use towpath_connect::Result;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_copy::conditions::Filter;
use towpath_copy::messages::{Column, Name, Problem, Table, Type, TypeKind};
use towpath_postgres_wire::{Connection, Tuple};

use self::expressions::{Expressions, Object};
use self::flaws::Inspector;
pub(crate) use self::flaws::{Flaw, FlawKind};
use self::indexes::IndexRow;
use self::types::Member;
pub(super) use self::types::Types;
use super::names::name_check;
use super::rows::{RowEncoder, Treatment};
use crate::catalog::fingerprint::{EXCLUDED, Fingerprint, digest, hash};
use crate::catalog::survey::{Attribute, CatalogSnapshot, Relation, Surveyed};
use crate::server::database::{joined, parsed, quoted};
use crate::settings::Settings;

/// The maximum number of statements shown in a table's problem, because a table can have thousands of partitions.
const MAX_STATEMENTS: usize = 20;

pub(crate) struct Definitions {
    /// The survey, whose tables have moved into the definitions.
    pub(crate) survey: CatalogSnapshot,
    pub(crate) tables: BTreeMap<u32, Definition>,
    pub(super) types: Types,
    /// The tables whose expressions could not be read. Such a table lacks an index or is withheld.
    pub(super) incomplete: BTreeSet<u32>,
    expressions: Expressions,
}

pub(crate) struct Definition {
    /// The table's definition in the stream, without `generation`, `refresh` and `withheld`.
    pub(crate) table: Table,
    pub(crate) surveyed: Surveyed,
    pub(crate) flaws: Vec<Flaw>,
    pub(super) filter: Option<Filter>,
    /// Whether the publication names the table, which keeps it from being made unlogged.
    pub(super) is_named: bool,
    /// See [`Publication::coverage`](crate::catalog::survey::Publication::coverage).
    coverage: u64,
    /// Whether the task can add the table to the publication.
    is_managed: bool,
    /// See [`DISCARD_GENERATED`](crate::catalog::generated::DISCARD_GENERATED).
    discards_generated: bool,
    /// For each of the survey's attributes, what happens to its cells, and the size of its type.
    pub(super) attributes: Vec<(Treatment, i16)>,
    /// The IDs of the generated columns that are omitted because they have a hidden input.
    derived: Vec<u32>,
    /// The columns that a rule hides only in a partition.
    pub(super) partition_marks: Vec<(String, Mark)>,
}

impl Definitions {
    pub(crate) async fn read(connection: &Connection, settings: &Settings) -> Result<Self> {
        let survey = CatalogSnapshot::read(connection, settings).await?;
        Box::pin(Self::from_survey(connection, settings, survey, None)).await
    }

    /// Builds the definitions. Call this in the survey's transaction.
    pub(super) async fn from_survey(
        connection: &Connection,
        settings: &Settings,
        mut survey: CatalogSnapshot,
        previous: Option<&Self>,
    ) -> Result<Self> {
        let surveyed = std::mem::take(&mut survey.tables);
        let (columns, types, mut indexes, mut foreign_keys, inspector) = try_join!(
            types::read_columns(connection, &surveyed),
            Box::pin(Types::read(connection, &surveyed, &settings.slot.name)),
            indexes::read(connection, &surveyed),
            foreign_keys::read(connection),
            Box::pin(Inspector::read(connection, &survey, settings)),
        )?;

        let mut tables = BTreeMap::new();
        let mut wanted = Vec::new();
        for table in surveyed {
            let oid = table.listed.oid;
            let mut definition = Definition::new(table, &columns, &types, settings);
            let members = columns.get(&oid).map_or(&[][..], Vec::as_slice);
            definition.omit_derived_columns(members, &settings.common.filters);
            definition.add_partition_marks(&survey.lineage, &settings.common);
            definition.add_filter(&settings.conditions, members, &types);
            let rulings = definition.rulings(&settings.common.filters);
            definition.table.secrets = definition.secrets(&rulings, &[]).into_option();
            let indexes = indexes::take(&mut indexes, &definition.surveyed);
            definition.discards_generated = survey.publication.discards_generated;
            definition.choose_key(&indexes);

            definition.is_named = inspector.named.contains_key(&oid);
            definition.coverage = survey
                .publication
                .coverage(&definition.surveyed, definition.is_named);
            definition.is_managed = inspector.managed.contains(&oid);
            definition.flaws = inspector.flaws(&definition);
            let flaw = definition.default_flaw(&columns, connection.server_version());
            definition.flaws.extend(flaw);

            definition.add_indexes(indexes, &mut wanted);
            definition.add_generators(members, &mut wanted);
            let mut keys = foreign_keys.remove(&oid).unwrap_or_default();
            keys.retain(|key| key.pairs().any(|(id, _)| definition.table.column(id).is_some()));
            definition.table.foreign_keys = keys;
            definition.shrink_to_fit();
            tables.insert(oid, definition);
        }

        let objects = wanted.iter().map(|(object, _)| object.clone()).collect();
        let expressions =
            expressions::read(connection, objects, previous.map(|all| &all.expressions)).await?;
        let mut incomplete = BTreeSet::new();
        // Iterate in reverse, so that removing an index does not move the ones that are still to be visited.
        for (object, text_owner) in wanted.into_iter().rev() {
            let texts = expressions.get(&object);
            incomplete.extend(texts.is_none().then_some(object.table));
            if let Some(definition) = tables.get_mut(&object.table) {
                definition.set_texts(text_owner, texts);
            }
        }

        Ok(Self {
            survey,
            tables,
            types,
            incomplete,
            expressions,
        })
    }

    /// Whether `self` and `other` have the same definition of the table, or both lack it.
    pub(super) fn agrees_on(&self, other: &Self, oid: u32) -> bool {
        let [own, others] = [self, other].map(|all| {
            move || {
                all.tables.get(&oid).map(|one| {
                    (
                        &one.table,
                        &one.flaws,
                        one.fingerprint(),
                        one.filter.as_ref().map(Filter::mark),
                    )
                })
            }
        });
        std::ptr::eq(self, other) || own() == others()
    }
}

/// The column or index, by its position in the table, to which an object's texts belong.
#[derive(Clone, Copy)]
enum TextOwner {
    Column(usize),
    Index(usize),
}

impl Definition {
    fn new(
        mut surveyed: Surveyed,
        columns: &HashMap<u32, Vec<Member>>,
        types: &Types,
        settings: &Settings,
    ) -> Self {
        let oid = surveyed.listed.oid;
        let id = &surveyed.listed.id;
        let mut table = Table {
            id: oid.into(),
            name: Some(Name::new(id.namespace.as_str(), id.name.as_str())),
            ..Table::default()
        };

        // Take the `fill` of added columns from the partitions too, because a partitioned table does not store it
        // itself.
        let members = surveyed
            .relations()
            .filter_map(|relation| columns.get(&oid_of(relation)))
            .flatten();
        let fills: HashMap<_, _> = members
            .filter_map(|member| Some((&member.name, member.fill.as_ref()?)))
            .collect();

        let mut attributes = Vec::new();
        for (member, attribute) in columns
            .get(&oid)
            .into_iter()
            .flatten()
            .zip(&mut surveyed.own.attributes)
        {
            // Clear the name, because columns are identified by number, and a rename must not change the fingerprint.
            attribute.column.name = 0;
            attribute.is_enum = !attribute.is_generated && types.labels(member.type_oid).is_some();
            if attribute.column.is_dropped() || attribute.column.treatment == EXCLUDED {
                attributes.push((Treatment::Skip, member.length));
                continue;
            }

            let mut column = Column {
                is_nullable: !attribute.is_required,
                fill: fills.get(&member.name).map(|&fill| fill.clone()),
                ..types.column(member)
            };
            let rule = settings.common.text_mask(id, &member.name);
            let mask = rule.and_then(|mask| mask_column(&mut column, mask));
            attribute.column.treatment = digest(mask.iter().map(|mask| hash(mask.signature().bytes())));
            if mask.is_none() {
                types.collect(member.type_oid, &mut table.types);
            }

            attributes.push((mask.map_or(Treatment::Keep, Treatment::Mask), member.length));
            table.columns.push(column);
        }

        Self {
            table,
            surveyed,
            flaws: Vec::new(),
            filter: None,
            is_named: false,
            coverage: 0,
            is_managed: false,
            discards_generated: false,
            attributes,
            derived: Vec::new(),
            partition_marks: Vec::new(),
        }
    }

    /// Frees spare capacity, which adds up because the task keeps every table's definition, and short lists have more
    /// capacity than items.
    fn shrink_to_fit(&mut self) {
        // Clone, because `Vec::shrink_to_fit` would keep any block that is at least half used.
        self.table = self.table.clone();
    }

    /// Chooses as the key the best unique index whose columns are present in every update and delete.
    fn choose_key(&mut self, indexes: &[IndexRow]) {
        let identifies = |id: u32| {
            self.attribute(id).is_some_and(|(attribute, treatment)| {
                let is_logged = |relation: &Relation| {
                    relation.is_partitioned
                        || relation.identity_columns().any(|one| one.name == attribute.name)
                };
                matches!(treatment, Treatment::Keep | Treatment::Mask(TextMask::Hash(_)))
                    && attribute.is_required
                    && self.is_streamed(id)
                    && self.surveyed.relations().all(is_logged)
            })
        };

        let candidates = indexes
            .iter()
            .filter(|row| row.is_strictly_unique && row.columns().all(identifies));
        // Among equals the oldest wins, so that a new index does not cause a reload.
        let best = candidates.min_by_key(|row| (!row.is_identity, !row.index.is_primary, row.constraint));

        self.surveyed.own.key = best.map_or(0, |row| row.constraint);
        let mut seen = BTreeSet::new();
        self.table.key = best
            .into_iter()
            .flat_map(IndexRow::columns)
            .filter(|id| seen.insert(*id))
            .collect();
        for (id, attribute) in (1..).zip(&mut self.surveyed.own.attributes) {
            attribute.column.is_key = self.table.key.contains(&id);
        }
    }

    /// Adds the table's indexes, except those that need an excluded column or the original type of a masked one.
    fn add_indexes(&mut self, rows: Vec<IndexRow>, wanted: &mut Vec<(Object, TextOwner)>) {
        for mut row in rows {
            let is_copied = |id: u32| self.table.column(id).is_some();
            let is_plain = row.index.method == "btree"
                && row.index.parts.iter().all(|part| part.operator_class.is_none());
            if !row
                .columns()
                .all(|id| self.is_verbatim(id) || is_plain && is_copied(id))
            {
                continue;
            }
            row.index.included.retain(|id| is_copied(*id));
            if let Some(referenced) = &row.referenced {
                let Some(object) = self.object(row.oid, referenced) else {
                    continue;
                };
                wanted.push((object, TextOwner::Index(self.table.indexes.len())));
            }
            self.table.indexes.push(row.index);
        }
    }

    /// Adds the expressions of the generated columns that are not streamed, so that the target can compute them.
    fn add_generators(&mut self, members: &[Member], wanted: &mut Vec<(Object, TextOwner)>) {
        for member in members {
            let Some((oid, referenced)) = member.generator.as_ref().filter(|_| !self.is_streamed(member.id))
            else {
                continue;
            };
            let Some(index) = self
                .table
                .columns
                .iter()
                .position(|column| column.id == member.id)
            else {
                continue;
            };
            match self
                .object(*oid, referenced)
                .filter(|_| self.is_verbatim(member.id))
            {
                Some(object) => wanted.push((object, TextOwner::Column(index))),
                None => self.flaws.push(Flaw::with_advice(
                    FlawKind::Unsupported,
                    format!(
                        "its generated column `{}` is masked, or uses a masked or excluded column",
                        member.name
                    ),
                    "exclude the generated column with `--exclude-columns`, or a connector's `column.exclude.list`",
                )),
            }
        }
    }

    /// Describes an index or a generated column's expression. Returns `None` if the copy lacks the original values of a
    /// column that it references.
    fn object(&self, oid: u32, referenced: &[u32]) -> Option<Object> {
        let name = |id: &u32| {
            Some(
                self.table
                    .column(*id)
                    .filter(|_| self.is_verbatim(*id))?
                    .name
                    .clone(),
            )
        };
        Some(Object {
            table: self.surveyed.listed.oid,
            oid,
            names: referenced.iter().map(name).collect::<Option<_>>()?,
        })
    }

    fn set_texts(&mut self, text_owner: TextOwner, texts: Option<&Vec<String>>) {
        match (text_owner, texts.and_then(|texts| texts.split_first())) {
            (TextOwner::Column(index), Some((text, _))) => {
                self.table.columns[index].expression.clone_from(text);
            }
            (TextOwner::Column(_), None) => self.flaws.push(Flaw::with_advice(
                FlawKind::Unsupported,
                "it is locked, so the expression of a generated column cannot be read",
                "end the transaction that locks it",
            )),
            (TextOwner::Index(index), Some((predicate, texts))) => {
                let index = &mut self.table.indexes[index];
                index.predicate.clone_from(predicate);
                for (part, text) in index.parts.iter_mut().zip(texts) {
                    part.expression.clone_from(text);
                }
            }
            (TextOwner::Index(index), None) => drop(self.table.indexes.remove(index)),
        }
    }

    pub(super) fn attribute(&self, id: u32) -> Option<(&Attribute, &Treatment)> {
        let index = id.checked_sub(1)? as usize;
        Some((
            self.surveyed.own.attributes.get(index)?,
            &self.attributes.get(index)?.0,
        ))
    }

    /// Whether the server sends the column's values, and they are not discarded as generated ones.
    pub(super) fn is_streamed(&self, id: u32) -> bool {
        self.attribute(id).is_some_and(|(attribute, _)| {
            attribute.is_published && !(attribute.is_generated && self.discards_generated)
        })
    }

    /// Whether the copy has the column's original values.
    pub(super) fn is_verbatim(&self, id: u32) -> bool {
        matches!(self.attribute(id), Some((_, Treatment::Keep)))
    }

    /// Returns the table's fingerprint, without the parts that only the default format reacts to.
    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint {
            name_version: 0,
            owner: 0,
            modes: 0,
            publication: self.coverage,
            ..self.surveyed.fingerprint()
        }
    }

    /// Why the table is withheld.
    pub(crate) fn problem(&self) -> Option<Problem> {
        // Hide the statement that publishes a managed table while it has other flaws. The task publishes the table
        // itself once those are fixed, and the statement would then fail.
        let is_shown = |flaw: &&Flaw| {
            !self.is_managed
                || flaw.kind != FlawKind::Unpublished
                || self.flaws.iter().all(|other| other.kind > FlawKind::Unlogged)
        };

        let flaws: Vec<_> = self.flaws.iter().filter(is_shown).collect();
        let statements = flaws
            .iter()
            .flat_map(|flaw| &flaw.statements)
            .take(MAX_STATEMENTS);
        let sql = statements.map(String::as_str).collect::<Vec<_>>().join(" ");
        let run =
            (!sql.is_empty()).then(|| format!("as an administrator of the source database, run `{sql}`"));
        let advice = flaws
            .iter()
            .map(|flaw| flaw.advice.clone())
            .filter(|advice| !advice.is_empty());

        let reason = flaws
            .iter()
            .map(|flaw| flaw.reason.as_str())
            .collect::<Vec<_>>()
            .join(", and ");
        (!flaws.is_empty()).then(|| {
            Problem::new(
                reason,
                run.into_iter().chain(advice).collect::<Vec<_>>().join(", and "),
            )
        })
    }

    /// Returns the query that selects the columns of [`Table::layout`]. It ends in a condition.
    pub(crate) fn select(&self) -> String {
        format!("{} AND ({})", self.select_all_sql(), self.condition())
    }

    /// Like [`Self::select`], but without the row condition, which could prune partitions and leave them unlocked.
    pub(super) fn select_all_sql(&self) -> String {
        format!(
            "SELECT {} FROM {} WHERE {}",
            self.select_list(),
            self.relation_sql(),
            self.name_check()
        )
    }

    /// The SQL after `FROM` that reads the table's rows, without those of tables that inherit from it.
    pub(super) fn relation_sql(&self) -> String {
        let listed = &self.surveyed.listed;
        let only = if listed.is_partitioned { "" } else { "ONLY " };
        format!("{only}{}", quoted(&listed.id))
    }

    /// The condition that every query of the table's rows must have. See [`name_check`].
    pub(super) fn name_check(&self) -> String {
        let listed = &self.surveyed.listed;
        name_check(&quoted(&listed.id), listed.oid.into())
    }

    pub(super) fn select_list(&self) -> String {
        joined(
            self.table
                .streamed_columns()
                .map(|column| quote_identifier(&column.name)),
        )
    }

    /// The encoder for the rows of [`Self::select`].
    pub(crate) fn encoder(&self) -> RowEncoder {
        self.encoder_for(&self.table.layout().columns)
    }

    /// The encoder for rows with these columns. It skips those that are not copied.
    pub(super) fn encoder_for(&self, columns: &[u32]) -> RowEncoder {
        let treatment = |id: &u32| {
            self.attribute(*id)
                .map_or(Treatment::Skip, |(_, treatment)| treatment.clone())
        };
        RowEncoder::new(columns.iter().map(treatment).collect())
    }
}

/// Gives the column a type that holds its masked values. Returns the mask for its texts, unless it has no effect.
fn mask_column(column: &mut Column, mut mask: TextMask) -> Option<TextMask> {
    let original = column.r#type.as_ref()?;
    let mut masked = (TypeKind::Text, "text");
    if let TextMask::Truncate(limit) = &mut mask {
        let length = original
            .modifiers
            .first()
            .and_then(|length| length.parse::<usize>().ok());
        match original.kind() {
            _ if original.is_array || length.is_some_and(|length| length <= *limit) => return None,
            // Convert the limit from bytes to characters: the text has `\x` and then two digits for each byte.
            TypeKind::Binary => {
                *limit = limit.saturating_add(1).saturating_mul(2);
                masked = (TypeKind::Binary, "bytea");
            }
            TypeKind::Text | TypeKind::Json => {}
            _ => return None,
        }
    }

    column.r#type = Some(Type {
        kind: masked.0.into(),
        name: Some(Name::new("pg_catalog", masked.1)),
        ..Type::default()
    });
    column.fill = mask.apply(column.fill.as_deref()).map(Into::into);
    Some(mask)
}

pub(super) fn oid_of(relation: &Relation) -> u32 {
    u32::try_from(relation.storage.oid).unwrap_or_default()
}

/// Runs a pipelined query, and groups its rows by the OID in their first column.
pub(super) async fn grouped<T>(
    connection: &Connection,
    sql: &str,
    item: impl FnMut(&Tuple) -> T,
) -> Result<HashMap<u32, Vec<T>>> {
    Ok(group(&connection.pipelined(sql).await?, item))
}

fn group<T>(rows: &[Tuple], mut item: impl FnMut(&Tuple) -> T) -> HashMap<u32, Vec<T>> {
    let mut groups: HashMap<u32, Vec<T>> = HashMap::new();
    for row in rows {
        groups.entry(field(row, 0)).or_default().push(item(row));
    }
    groups
}

pub(super) fn field<T: FromStr + Default>(row: &Tuple, index: usize) -> T {
    parsed(row, index).unwrap_or_default()
}

/// Parses a list of column numbers. A system column's negative number becomes 0, which no copied column has.
fn numbers(row: &Tuple, index: usize) -> Vec<u32> {
    let words = row.text(index).unwrap_or_default().split_whitespace();
    words.map(|word| word.parse().unwrap_or_default()).collect()
}

fn name_at(row: &Tuple, index: usize) -> Option<Name> {
    Some(Name::new(row.text(index)?, row.text(index + 1)?))
}

/// Returns SQL that extracts the column numbers from a stored expression. `pg_depend` is not used, because each release
/// records them differently there.
fn referenced_columns(tree: &str) -> String {
    format!(
        "array_to_string(ARRAY(SELECT v[1] FROM regexp_matches({tree}, ':varattno (-?[0-9]+)', 'g') v), ' ')"
    )
}
