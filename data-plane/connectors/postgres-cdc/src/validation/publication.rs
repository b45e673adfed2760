//! Checks that the task can create or update the publication, and that the publication has the captured tables.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::Operation;
use towpath_cdc::validation::{Available, PublicationEntry, causes};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_postgres_wire::{Connection, Error, quote_literal};

use super::advice::{first_listed, grantable_role, missing_identities, publication_list, without_ownership};
use super::server::{Hosting, Server};
use super::tables::{Table, Tables};
use super::{Findings, USER, names};
use crate::catalog::publication::create_statement;
use crate::server::database::{is_true, joined, parsed};
use crate::settings::{Creation, Settings};

const NAME: &str = "publication.name";
const MODE: &str = "publication.autocreate.mode";
/// The operations and their names in a publication's `publish` option.
const OPERATIONS: [(Operation, &str); 4] = [
    (Operation::Create, "insert"),
    (Operation::Update, "update"),
    (Operation::Delete, "delete"),
    (Operation::Truncate, "truncate"),
];

pub(super) struct Publication<'a> {
    pub(super) settings: &'a Settings,
    pub(super) tables: &'a Tables,
    pub(super) quoted: String,
    existing: Option<Existing>,
    server_version: u32,
}

struct Existing {
    is_for_all_tables: bool,
    is_owned: bool,
    /// See [`grantable_role`].
    owner: Option<String>,
    is_via_root: bool,
    has_updates_or_deletes: bool,
    /// Whether each of [`OPERATIONS`] is published.
    operations: [bool; 4],
    /// The tables that were added by name.
    listed: BTreeSet<u32>,
    /// The tables under whose names changes are sent.
    published: BTreeSet<u32>,
}

impl<'a> Publication<'a> {
    pub(super) async fn read(
        connection: &Connection,
        settings: &'a Settings,
        tables: &'a Tables,
    ) -> Result<Self, Error> {
        let name = quote_literal(&settings.publication.name);
        let owner = grantable_role("p.pubowner");
        let sql = format!(
            "SELECT puballtables, pg_has_role(pubowner, 'USAGE'), (to_jsonb(p) ->> 'pubviaroot')::bool, pubupdate OR pubdelete, \
             (SELECT string_agg(prrelid::text, ',') FROM pg_catalog.pg_publication_rel WHERE prpubid = p.oid), \
             (SELECT string_agg(c.oid::text, ',') FROM pg_catalog.pg_publication_tables t \
               JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname \
               JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename WHERE t.pubname = {name}), \
             pubinsert, pubupdate, pubdelete, (to_jsonb(p) ->> 'pubtruncate')::bool, {owner} \
             FROM pg_catalog.pg_publication p WHERE pubname = {name}"
        );

        let existing = connection.pipelined(&sql).await?.first().map(|row| {
            let oids = |index| -> BTreeSet<u32> {
                let list: String = parsed(row, index).unwrap_or_default();
                list.split(',').filter_map(|oid| oid.parse().ok()).collect()
            };
            Existing {
                is_for_all_tables: is_true(row, 0),
                is_owned: is_true(row, 1),
                is_via_root: is_true(row, 2),
                has_updates_or_deletes: is_true(row, 3),
                operations: [6, 7, 8, 9].map(|index| is_true(row, index)),
                listed: oids(4),
                owner: parsed(row, 10),
                published: oids(5),
            }
        });

        Ok(Self {
            settings,
            tables,
            quoted: quote_identifier(&settings.publication.name),
            existing,
            server_version: connection.server_version(),
        })
    }

    fn creation(&self) -> Creation {
        self.settings.publication.creation
    }

    /// Whether the task omits a table whose writes the server would refuse, instead of failing.
    pub(super) fn withholds_unwritable(&self) -> bool {
        self.creation() == Creation::Filtered && self.settings.common.auto_backfill.is_some()
    }

    /// Whether the table's changes will be published once the task has started.
    fn will_publish(&self, table: &Table) -> bool {
        let mut lineage = self.tables.with_ancestors(table);
        table.is_logged
            && match (&self.existing, self.creation()) {
                (_, Creation::Filtered) => lineage.any(|table| table.is_captured),
                (Some(_), _) => self.publishes(table),
                (None, creation) => creation == Creation::AllTables,
            }
    }

    pub(super) fn is_via_root(&self) -> bool {
        let existing = self.existing.as_ref();
        existing.map_or(self.settings.publication.is_via_root, |existing| {
            existing.is_via_root
        })
    }

    /// The table under whose name the changes of a published table will be sent.
    pub(super) fn sender(&self, table: &'a Table) -> &'a Table {
        let is_published = |table: &&Table| match (&self.existing, self.creation()) {
            (_, Creation::Filtered) => table.is_captured,
            (Some(existing), _) => existing.published.contains(&table.oid),
            (None, _) => true,
        };
        let topmost = self.tables.with_ancestors(table).filter(is_published).last();
        topmost.filter(|_| self.is_via_root()).unwrap_or(table)
    }

    /// The tables and partitions whose changes will be published.
    pub(super) fn published(&self) -> Vec<&'a Table> {
        self.tables
            .matching(&|table| !table.is_partitioned && self.will_publish(table))
    }

    /// Whether the table's changes are published now.
    pub(super) fn publishes(&self, table: &Table) -> bool {
        let mut lineage = self.tables.with_ancestors(table);
        // Check an all-tables publication separately, because `published` was read after the tables, and lacks any
        // table that was dropped in between.
        self.existing.as_ref().is_some_and(|existing| {
            (existing.is_for_all_tables && table.is_logged)
                || lineage.any(|table| existing.published.contains(&table.oid))
        })
    }

    /// Returns the captured tables that were added to the publication by name. A row filter is part of an entry's
    /// identity, because a different filter can admit older rows. `SET TABLE` drops an entry before it adds the new
    /// one, so such an addition is never a transaction's first command.
    pub(super) async fn entries(&self, connection: &mut Connection) -> Result<Vec<Available>, Error> {
        let sql = format!(
            "SELECT prrelid, r.oid, to_jsonb(r) ->> 'prattrs', r.cmin::text <> '0', \
             concat(prrelid, regexp_replace(to_jsonb(r) ->> 'prqual', ':location -?[0-9]+', '', 'g')) \
             FROM pg_catalog.pg_publication_rel r JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid WHERE pubname = {}",
            quote_literal(&self.settings.publication.name)
        );
        let rows = connection.query(&sql).await?;
        let rows: BTreeMap<u32, _> = rows
            .iter()
            .filter_map(|row| Some((parsed(row, 0)?, row)))
            .collect();

        let available = |table: &Table| {
            let row = rows.get(&table.oid)?;
            Some(Available {
                table: table.id.clone(),
                identity: parsed(row, 4)?,
                entry: Some(PublicationEntry {
                    oid: parsed(row, 1)?,
                    columns: parsed(row, 2).unwrap_or_default(),
                    may_be_replacement: is_true(row, 3),
                }),
            })
        };
        let captured = self.tables.matching(&|table| table.is_captured);
        Ok(captured.into_iter().filter_map(available).collect())
    }

    /// The statements that create the publication as the task would.
    fn creation_sql(&self, captured: &[&Table]) -> String {
        let logged = self.tables.matching(&|table| table.is_logged);
        let (published, contents) = match self.creation() {
            Creation::AllTables => (&logged[..], " FOR ALL TABLES".to_owned()),
            _ if captured.is_empty() => (captured, String::new()),
            _ => (captured, format!(" FOR TABLE {}", publication_list(captured))),
        };
        format!(
            "{}{};",
            missing_identities(published, self.tables),
            create_statement(self.settings, self.server_version, &contents)
        )
    }

    /// The statements that add and drop tables. Unlike `SET TABLE`, they keep the other tables' row filters and column
    /// lists.
    fn alteration_sql(&self, added: &[&Table], dropped: &[&Table]) -> String {
        let changes = [("ADD", added), ("DROP", dropped)]
            .into_iter()
            .filter(|(_, tables)| !tables.is_empty());
        let statements = changes.map(|(action, tables)| {
            format!(
                "ALTER PUBLICATION {} {action} TABLE {};",
                self.quoted,
                publication_list(tables)
            )
        });
        missing_identities(added, self.tables) + &statements.collect::<Vec<_>>().join(" ")
    }

    /// Reports the captured tables and partitions for which `is_published` is false.
    pub(super) fn check_lacking(&self, is_published: &dyn Fn(&Table) -> bool, findings: &mut Findings) {
        let lacking = self.tables.matching(&|table| {
            let is_wanted = self.tables.is_wanted(table, self.settings);
            is_wanted && table.is_logged && !table.is_partitioned && !is_published(table)
        });
        if lacking.is_empty() {
            return;
        }

        let message = format!(
            "the publication lacks {}, so their changes are not captured",
            names(&lacking)
        );
        let fix = format!("run `{}`", self.alteration_sql(first_listed(&lacking), &[]));
        findings.validation_only(NAME, format!("{message}; {fix}"));

        let common = &self.settings.common;
        // With `auto.backfill`, the task itself publishes or reports such tables.
        if common.auto_backfill.is_some() {
            return;
        }
        // If the user manages the publication, require only the tables that are listed by name. The publication is then
        // the intended selection among the tables that patterns match.
        let is_required = |table: &&Table| {
            (self.creation() == Creation::Filtered || self.tables.is_named(table, self.settings))
                && !common.signals.is_table(&table.id)
        };
        let severity = if lacking.iter().any(is_required) {
            Severity::Degraded
        } else {
            Severity::Notice
        };
        let fix =
            format!("{fix} and then `kcctl backfill CONNECTOR TABLE` to read the rows that were missed");
        findings
            .running_only(Finding::new(FindingKind::IncompleteCopy, severity, message, fix).with_key(NAME));
    }

    /// The tables that need a replica identity, because their updates or deletes will be published.
    pub(super) fn tables_needing_identity(&self) -> Vec<&'a Table> {
        let is_needed = self
            .existing
            .as_ref()
            .is_none_or(|existing| existing.has_updates_or_deletes);
        if is_needed { self.published() } else { Vec::new() }
    }

    pub(super) fn check(&self, server: &Server, findings: &mut Findings) {
        let captured = self
            .tables
            .matching(&|table| table.is_captured && table.is_logged);
        match (&self.existing, self.creation()) {
            (None, _) => self.check_creation(&captured, server, findings),
            (Some(existing), Creation::Filtered) => self.check_update(existing, &captured, server, findings),
            (Some(_), _) => {}
        }
        if self.existing.is_some() || self.creation() != Creation::Disabled {
            self.check_coverage(findings);
        }
        match &self.existing {
            Some(existing) => self.check_operations(existing, findings),
            None => self.check_foreign_slot(server, findings),
        }
    }

    /// Whether the role may alter the publication. `None` if that does not exist.
    pub(super) fn is_owned(&self) -> Option<bool> {
        self.existing.as_ref().map(|existing| existing.is_owned)
    }

    /// The part of [`Self::check`] for an ordered copy: whether the publication or the slot may have other users.
    pub(super) fn check_sharing(&self, server: &Server, findings: &mut Findings) {
        match &self.existing {
            Some(existing) if self.creation() == Creation::Filtered => {
                self.check_update(
                    existing,
                    &self.tables.matching(&|table| table.is_captured),
                    server,
                    findings,
                );
            }
            Some(_) => {}
            None => self.check_foreign_slot(server, findings),
        }
    }

    fn check_foreign_slot(&self, server: &Server, findings: &mut Findings) {
        if server.has_usable_slot() {
            let slot = &self.settings.slot.name;
            let message = format!(
                "the slot `{slot}` exists, but the publication {} does not, so the slot may belong to another \
                     connector, and a new connector fails; set another `slot.name`, or run \
                     `SELECT pg_drop_replication_slot('{slot}');` if nothing else needs the slot",
                self.quoted
            );
            findings.warning("slot.name", message);
        }
    }

    fn check_operations(&self, existing: &Existing, findings: &mut Findings) {
        let mut omitted = Vec::new();
        let mut wanted = Vec::new();
        for ((operation, word), is_published) in OPERATIONS.into_iter().zip(existing.operations) {
            if !is_published {
                if self.settings.common.skipped_operations.contains(&operation) {
                    continue;
                }
                omitted.push(word);
            }
            wanted.push(word);
        }

        if !omitted.is_empty() {
            let message = format!(
                "the publication omits {}, so those changes are not captured; run `{}ALTER PUBLICATION {} SET \
                 (publish = '{}');`, or list them in `skipped.operations`",
                joined(omitted.into_iter().map(str::to_uppercase)),
                missing_identities(&self.published(), self.tables),
                self.quoted,
                wanted.join(", ")
            );
            findings.data_loss(NAME, message);
        }
    }

    fn check_creation(&self, captured: &[&Table], server: &Server, findings: &mut Findings) {
        let name = &self.quoted;
        let Server { role, database, .. } = server;
        let statements = self.creation_sql(captured);
        let create = format!("`{statements}`");

        match self.creation() {
            Creation::Disabled => {
                let message = format!(
                    "the publication {name} does not exist, and `{MODE}` is `disabled`; run {create}"
                );
                return findings.error(NAME, message);
            }
            _ if server.is_standby => {
                let message = format!(
                    "the publication {name} cannot be created on a standby; run {create} on the primary"
                );
                return findings.error(NAME, message);
            }
            Creation::AllTables if !server.is_admin => {
                let message = format!(
                    "only a superuser can create a publication for all tables; run {create} as one, or set `{MODE}` to \
                     `filtered`"
                );
                // This is an error only on a self-managed server, because hosted services relax the rule in different
                // ways.
                findings.error_if(server.hosting == Hosting::SelfManaged, MODE, message);
            }
            Creation::Filtered if captured.is_empty() => {
                let message =
                    format!("the publication {name} cannot be created, because the filters match no table");
                findings.classify(causes::NO_TABLE, MODE, &message);
                findings.error(MODE, message);
            }
            Creation::Filtered => self.check_ownership(captured, &statements, server, findings),
            Creation::AllTables | Creation::NoTables => {}
        }

        if !server.can_create {
            let message = format!(
                "the role {role} may not create a publication; run `GRANT CREATE ON DATABASE {database} TO {role};`"
            );
            findings.error_if(!server.is_admin, USER, message);
        }
    }

    /// Checks the task's update of a `filtered` publication, which happens only if its tables differ from the captured
    /// ones.
    fn check_update(
        &self,
        existing: &Existing,
        captured: &[&Table],
        server: &Server,
        findings: &mut Findings,
    ) {
        let name = &self.quoted;
        if existing.is_for_all_tables {
            let mode = if self.settings.ordered.is_some() {
                "disabled"
            } else {
                "all_tables"
            };
            let message = format!(
                "the publication {name} is for all tables, so `filtered` cannot change it; set another `{NAME}`, or use \
                 `{mode}`"
            );
            return findings.error(MODE, message);
        }

        let wanted: BTreeSet<u32> = captured.iter().map(|table| table.oid).collect();
        if wanted.is_empty() || wanted == existing.listed {
            return;
        }

        let dropped = self
            .tables
            .matching(&|table| existing.listed.contains(&table.oid) && !wanted.contains(&table.oid));
        let mut added = captured.to_vec();
        added.retain(|table| !existing.listed.contains(&table.oid));
        let statements = self.alteration_sql(&added, &dropped);
        if server.is_standby {
            let message =
                format!("the publication cannot be changed on a standby; run `{statements}` on the primary");
            return findings.error(MODE, message);
        }

        // A pipeline's generated publication serves only the slot of the same name.
        let slot = &self.settings.slot.name;
        let is_private = slot.starts_with("towpath_") && *slot == self.settings.publication.name;
        if !dropped.is_empty() && !is_private {
            let message = format!(
                "the task will drop {} from the publication {name}, because the filters do not match them; if another \
                 connector uses this publication, it loses their changes, so set another `{NAME}`",
                names(&dropped)
            );
            findings.warning(NAME, message);
        }

        if self.settings.ordered.is_none() {
            self.check_ownership(&added, &statements, server, findings);
        }
    }

    /// Checks that the role has the ownership needed to publish `added`. `statements` are the ones that the task would
    /// run.
    fn check_ownership(&self, added: &[&Table], statements: &str, server: &Server, findings: &mut Findings) {
        let tables: Vec<_> = added.iter().copied().filter(|table| !table.is_owned).collect();
        let publication = self.existing.as_ref().filter(|existing| !existing.is_owned);
        let problem = if !tables.is_empty() {
            format!("only their owner can add {} to a publication", names(&tables))
        } else if publication.is_some() {
            format!(
                "the publication {} differs from the captured tables, and only its owner can change it",
                self.quoted
            )
        } else {
            return;
        };
        let owners = tables.iter().map(|table| table.owner.clone());
        let owners = owners.chain(publication.map(|existing| existing.owner.clone()));
        let fix = without_ownership(owners.collect(), &server.role, statements);
        findings.error_if(!server.is_admin, MODE, format!("{problem}; {fix}"));
    }

    /// Warns about captured tables whose changes would never arrive.
    fn check_coverage(&self, findings: &mut Findings) {
        let name = &self.quoted;
        let tables = self.tables;
        self.check_lacking(&|table| self.will_publish(table), findings);

        let mut renamed = self.published();
        renamed.retain(|table| table.is_captured && !self.sender(table).is_captured);
        if let Some(first) = renamed.first() {
            let message = format!(
                "the changes of the partitions {} are sent under the name of a parent table, such as {}, which the \
                 filters do not match, so they fail the task; add the parent to the filters, or exclude the partitions",
                names(&renamed),
                self.sender(first).quoted
            );
            findings.warning("table.include.list", message);
        }

        let is_via_root = self.is_via_root();
        let missed = tables.matching(&|table| {
            !is_via_root
                && !self.settings.renames_partitions()
                && tables.is_wanted(table, self.settings)
                && !table.is_captured
                && !table.is_partitioned
        });
        if !missed.is_empty() {
            let fix = match self.existing {
                Some(_) => format!("run `ALTER PUBLICATION {name} SET (publish_via_partition_root = true);`"),
                None => "set this key to `true`".to_owned(),
            };
            let message = format!(
                "the changes of the partitions {} are sent under their own names, which the filters do not match; {fix}",
                names(&missed)
            );
            findings.data_loss("publish.via.partition.root", message);
        }
    }
}
