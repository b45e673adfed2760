//! Reads the copy for `kcctl verify`. It looks up tables and columns by name, so that it sees what applications see.

use std::collections::{BTreeMap, HashMap};

use async_trait::async_trait;
use towpath_connect::{ConfigMap, Result};
use towpath_copy::messages::{Column, Table};
use towpath_copy::translation::Translator;
use towpath_copy::verify::{
    ColumnMismatch, RowConsumer, SinkState, SnapshotReader, TargetReader, TargetTable,
};
use towpath_sql_target::faults::read_error;
use towpath_sql_target::names::present;
use towpath_sql_target::settings::OrderedSettings;

use crate::link::Link;
use crate::sql::{Form, ROW_ID, column_type, quoted};
use crate::values::{Field, respell, selection};
use crate::{catalog, state};

/// Lists sessions; without the `PROCESS` privilege, only those of the sink's user. `information_schema.processlist` is
/// avoided because it fails while any running statement contains a four-byte character.
const SESSIONS: &str = "SHOW PROCESSLIST";
const COLUMNS: &str = "SELECT table_name, column_name, column_type, collation_name, generation_expression \
    FROM information_schema.columns WHERE table_schema = DATABASE()";
/// A timeout that releases the locks of a worker that has frozen.
const TIMEOUTS: &str = "SET net_write_timeout = 600";

struct Reader {
    settings: OrderedSettings,
    translator: Translator,
    /// The connection that holds the snapshot.
    link: Option<Link>,
    /// A second connection, which checks for blocked statements while `link` is streaming rows.
    observer: Option<Link>,
    /// The value format of each column of the table being read.
    forms: Vec<Form>,
}

pub(crate) async fn open(settings: OrderedSettings, config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
    let mut link = Link::open(&settings).await.map_err(read_error)?;
    let dialect = catalog::read_dialect(&mut link).await.map_err(read_error)?;
    Ok(Box::new(Reader {
        settings,
        translator: Translator::from_config(dialect, config)?,
        link: Some(link),
        observer: None,
        forms: Vec::new(),
    }))
}

async fn connected<'a>(slot: &'a mut Option<Link>, settings: &OrderedSettings) -> Result<&'a mut Link> {
    match slot {
        Some(link) => Ok(link),
        None => Ok(slot.insert(Link::open(settings).await.map_err(read_error)?)),
    }
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        let link = connected(&mut self.link, &self.settings).await?;
        let fields = Field::all(table);
        self.forms = fields.iter().map(|field| field.form).collect();
        // The rollback releases the previous table's lock, but keeps the snapshot.
        link.run("ROLLBACK TO unlocked").await.map_err(read_error)?;
        let sql = format!(
            "SELECT {} FROM {}",
            selection(&fields),
            quoted(&present(&table.name).name)
        );
        link.send(sql.as_bytes()).await.map_err(read_error)
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        let link = connected(&mut self.link, &self.settings).await?;
        for count in 0..limit {
            let Some(mut row) = link.next_row().await.map_err(read_error)? else {
                return Ok(count);
            };
            respell(&mut row, &self.forms);
            consumer.take(&Vec::from_iter(row.iter().map(Option::as_deref)));
        }
        Ok(limit)
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        let observer = connected(&mut self.observer, &self.settings).await?;
        let sessions = observer.rows(SESSIONS).await.map_err(read_error)?;
        Ok(sessions.iter().any(|[_, _, _, used, _, _, state]| {
            used == observer.names().database() && state == "Waiting for table metadata lock"
        }))
    }

    async fn end(&mut self) -> Result<()> {
        // Disconnect, because that is the only way to cancel an unread result. An idle connection could also time out
        // during the source's scan.
        self.close().await;
        Ok(())
    }

    async fn close(&mut self) {
        for link in [self.link.take(), self.observer.take()].into_iter().flatten() {
            link.close().await;
        }
    }
}

#[async_trait]
impl TargetReader for Reader {
    fn translator(&self) -> Translator {
        self.translator.clone()
    }

    async fn begin(&mut self) -> Result<Option<SinkState>> {
        let link = connected(&mut self.link, &self.settings).await?;
        for sql in [
            TIMEOUTS,
            "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
            "SAVEPOINT unlocked",
        ] {
            link.run(sql).await.map_err(read_error)?;
        }
        match state::read(link).await.map_err(read_error)? {
            // Return no state if a mark exists: DDL is in progress, so the stored state may not match the tables.
            Some((stored, marks)) if marks.is_empty() => SinkState::from_stored(&stored),
            Some(_) | None => Ok(None),
        }
    }

    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        let link = connected(&mut self.link, &self.settings).await?;
        let listing = catalog::listing(link).await.map_err(read_error)?;
        let mut columns = HashMap::<_, BTreeMap<_, _>>::new();
        for [table, name, facts @ ..] in link.rows::<5>(COLUMNS).await.map_err(read_error)? {
            columns.entry(table).or_default().insert(name, facts);
        }

        let found = tables.iter().filter_map(|table| {
            let name = &present(&table.name).name;
            let storage = listing.get(name)?.created.clone();
            let mut actual = columns.get(name)?.clone();
            let mut mismatches: BTreeMap<_, _> = table
                .columns
                .iter()
                .filter_map(|column| {
                    Some((
                        column.name.clone(),
                        mismatch(column, actual.remove(&column.name))?,
                    ))
                })
                .collect();

            actual.remove(ROW_ID);
            for (column, [_, _, expression]) in actual {
                let drop = format!(
                    "ALTER TABLE {} DROP {}",
                    link.names().qualified(name),
                    quoted(&column)
                );
                let mismatch = if expression.is_empty() {
                    ColumnMismatch::Extra(drop)
                } else {
                    ColumnMismatch::Tolerated
                };
                mismatches.insert(column, mismatch);
            }
            Some((table.id, TargetTable { storage, mismatches }))
        });
        Ok(found.collect())
    }
}

fn mismatch(wanted: &Column, actual: Option<[String; 3]>) -> Option<ColumnMismatch> {
    let Some([declared, collation, _]) = actual else {
        return Some(ColumnMismatch::Missing);
    };
    let expected = match column_type(wanted).unwrap_or_default() {
        json if json == "json" && wanted.collation.is_some() => "longtext".to_owned(),
        other => other,
    };
    let how = if comparable(&declared) != comparable(&expected) {
        format!("has the type {declared} only in the target")
    } else if !collation.is_empty()
        && collation.replace("utf8_", "utf8mb3_") != present(&wanted.collation).name
    {
        format!("has the collation \"{collation}\" only in the target")
    } else {
        return None;
    };
    Some(ColumnMismatch::Changed(how))
}

/// Strips integer display widths and enum or set labels from a type, because the catalog does not print them exactly.
fn comparable(declared: &str) -> String {
    match (declared.split_once('('), declared.rsplit_once(')')) {
        (Some((base, _)), Some((_, rest)))
            if base.ends_with("int") || ["year", "enum", "set"].contains(&base) =>
        {
            format!("{base}{rest}")
        }
        _ => declared.replace("geomcollection", "geometrycollection"),
    }
}
