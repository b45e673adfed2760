//! Reads the copy for `kcctl verify`. Tables and columns are looked up by name in the catalog, as a reader of the copy
//! finds them, and not through the sink's own records.

use std::collections::{BTreeMap, HashMap};

use async_trait::async_trait;
use towpath_connect::{ConfigMap, Result};
use towpath_copy::messages::{Column, Table};
use towpath_copy::translation::Translator;
use towpath_copy::verify::{
    ColumnMismatch, RowConsumer, SinkState, SnapshotReader, TargetReader, TargetTable,
};

use super::link::Link;
use super::sql::{Form, ROW_ID, column_type, quoted};
use super::values::{Field, respell, selection};
use crate::ordered::OrderedSettings;
use crate::ordered::faults::read_error;
use crate::ordered::names::present;

/// Without the `PROCESS` privilege, this sees only the sink's own statements.
const IS_BLOCKING: &str = "SELECT 1 FROM information_schema.processlist \
    WHERE db = DATABASE() AND state = 'Waiting for table metadata lock' LIMIT 1";
const COLUMNS: &str = "SELECT table_name, column_name, column_type, collation_name, generation_expression \
    FROM information_schema.columns WHERE table_schema = DATABASE()";
/// Releases the locks of a worker that has frozen.
const TIMEOUTS: &str = "SET net_write_timeout = 600";

struct Reader {
    settings: OrderedSettings,
    translator: Translator,
    /// Holds the snapshot.
    link: Option<Link>,
    /// Looks for waiting statements while `link` is in the middle of a result.
    observer: Option<Link>,
    /// Those of the open table's columns.
    forms: Vec<Form>,
}

pub(crate) async fn open(settings: OrderedSettings, config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
    let mut link = Link::open(&settings).await.map_err(read_error)?;
    let dialect = link.dialect().await.map_err(read_error)?;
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
        let (link, fields) = (
            connected(&mut self.link, &self.settings).await?,
            Field::all(table),
        );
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
            let Some(mut row) = link.session.next_row().await.map_err(read_error)? else {
                return Ok(count);
            };
            respell(&mut row, &self.forms);
            consumer.take(&Vec::from_iter(row.iter().map(Option::as_deref)));
        }
        Ok(limit)
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        let observer = connected(&mut self.observer, &self.settings).await?;
        Ok(observer.value(IS_BLOCKING).await.map_err(read_error)? == "1")
    }

    async fn end(&mut self) -> Result<()> {
        // Only closing a connection stops a result, and an idle one would time out during the source's scan.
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
        match link.read_state().await.map_err(read_error)? {
            // The state does not describe a marked table.
            Some((stored, marks)) if marks.is_empty() => SinkState::from_stored(&stored),
            Some(_) | None => Ok(None),
        }
    }

    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        let link = connected(&mut self.link, &self.settings).await?;
        let (listing, mut columns) = (
            link.listing().await.map_err(read_error)?,
            HashMap::<_, BTreeMap<_, _>>::new(),
        );
        for [table, name, facts @ ..] in link.rows::<5>(COLUMNS).await.map_err(read_error)? {
            columns.entry(table).or_default().insert(name, facts);
        }
        let found = tables.iter().filter_map(|table| {
            let name = &present(&table.name).name;
            let (storage, mut actual) = (listing.get(name)?.created.clone(), columns.get(name)?.clone());
            let mut mismatches = BTreeMap::from_iter(table.columns.iter().filter_map(|column| {
                Some((
                    column.name.clone(),
                    mismatch(column, actual.remove(&column.name))?,
                ))
            }));
            actual.remove(ROW_ID);
            for (column, [_, _, expression]) in actual {
                let drop = format!("ALTER TABLE {} DROP {}", link.qualified(name), quoted(&column));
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

/// Removes display widths, and labels, which the catalog does not print exactly.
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
