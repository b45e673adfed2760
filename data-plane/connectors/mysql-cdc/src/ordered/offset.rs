//! The offset of an ordered source. It lacks Debezium's `file` and `pos`, so no release reads it as one of Debezium's.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use towpath_cdc::requests::SIGNALS;
use towpath_connect::{ConfigMap, OffsetMap, OffsetValue, Result};
use towpath_copy::connector::offset::{
    Resync, VERSION, VERSION_KEY, invalid, is_readable, not_copied, number, text,
};
use towpath_mysql_wire::{Connection, Flavor, Gtid, GtidSet, LogPosition};

use super::schema::Schema;
use crate::catalog::restores::Restores;
use crate::catalog::stale::StaleTables;
use crate::catalog::statements::STATEMENT_FIELD;
use crate::hash::stable_hash;
use crate::keys::Class;
use crate::server::position::Position;
use crate::settings::Settings;

#[derive(Default)]
pub(super) struct Offset {
    /// The name of the server's [`Class`].
    pub(super) engine: Arc<str>,
    /// Identifies the server that was copied first. It stays after a failover.
    pub(super) origin: Arc<str>,
    /// The ID of the log, or 0 if the next run starts a new one.
    pub(super) log: u64,
    pub(super) run: u64,
    pub(super) position: u64,
    pub(super) lineage: u64,
    /// The server on which `file` and `pos` are valid.
    pub(super) server: u64,
    pub(super) file: Arc<str>,
    pub(super) pos: u64,
    pub(super) gtids: Option<GtidSet>,
    pub(super) last_gtid: Option<Gtid>,
    /// The databases and names of the tables that each prepared XA transaction has changed.
    pub(super) prepared: BTreeMap<String, Vec<(String, String)>>,
    /// The server's address, and why that server lacks what was copied. This is stored because its binlog can look
    /// valid again later.
    pub(super) loss: Option<Arc<str>>,
    /// The GTIDs that the server last applied without logging them.
    pub(super) unlogged: Option<Arc<str>>,
    pub(super) restores: Restores,
    /// The tables that a statement may have changed through a table that is not copied.
    pub(super) suspected: StaleTables,
    /// The last request to resync all tables.
    pub(super) resync: u64,
    /// The last request to resync any table.
    pub(super) request: u64,
    /// See [`Schema::stored`].
    pub(super) tables: Arc<str>,
}

impl Offset {
    /// Parses an offset. An offset of the default format counts as none, because no ordered sink has its rows.
    pub(super) fn parse(offset: &OffsetMap) -> Result<Self> {
        if !is_readable(offset)? {
            return Ok(Self::default());
        }

        let required = |key| text(offset, key).ok_or_else(|| invalid(key));
        let engine = required("engine")?;
        let flavor = if *engine == *Class::MariaDb.name() {
            Flavor::MariaDb
        } else {
            Flavor::MySql
        };

        Ok(Self {
            engine,
            origin: required("origin")?,
            log: number(offset, "log")?,
            run: number(offset, "run")?,
            position: number(offset, "position")?,
            lineage: number(offset, "lineage")?,
            server: number(offset, "server")?,
            file: required("binlog_file")?,
            pos: number(offset, "binlog_pos")?,
            gtids: optional(offset, "gtids", |text| GtidSet::parse(flavor, text).ok())?,
            last_gtid: optional(offset, "last_gtid", |text| Gtid::parse(flavor, text).ok())?,
            prepared: optional(offset, "prepared", |text| serde_json::from_str(text).ok())?
                .unwrap_or_default(),
            loss: text(offset, "loss"),
            unlogged: text(offset, "unlogged"),
            restores: Restores::from_offset(offset)?,
            suspected: StaleTables::from_offset(offset, STATEMENT_FIELD)?,
            resync: number(offset, "resync")?,
            request: number(offset, "request")?,
            tables: required("tables")?,
        })
    }

    pub(super) fn to_map(&self) -> OffsetMap {
        let number = |number: u64| Some(OffsetValue::Long(number.cast_signed()));
        let shared = |text: &Arc<str>| Some(OffsetValue::String(Arc::clone(text)));
        let printed = |value: &dyn ToString| OffsetValue::String(value.to_string().into());

        let mut map = OffsetMap::of_distinct([
            (VERSION_KEY, Some(VERSION.into())),
            ("engine", shared(&self.engine)),
            ("origin", shared(&self.origin)),
            ("log", number(self.log)),
            ("run", number(self.run)),
            ("position", number(self.position)),
            ("lineage", number(self.lineage)),
            ("server", number(self.server)),
            ("binlog_file", shared(&self.file)),
            ("binlog_pos", number(self.pos)),
            ("gtids", self.gtids.as_ref().map(|set| printed(set))),
            ("last_gtid", self.last_gtid.as_ref().map(|gtid| printed(gtid))),
            (
                "prepared",
                (!self.prepared.is_empty()).then(|| printed(&json!(self.prepared))),
            ),
            ("loss", self.loss.as_ref().and_then(shared)),
            ("unlogged", self.unlogged.as_ref().and_then(shared)),
            ("resync", number(self.resync)),
            ("request", number(self.request)),
            ("tables", shared(&self.tables)),
        ]);

        self.restores.store(&mut map);
        self.suspected.store(&mut map, STATEMENT_FIELD);
        map
    }

    pub(super) fn binlog(&self) -> Position {
        Position::at(LogPosition {
            file: self.file.to_string(),
            position: self.pos,
            gtids: self.gtids.clone(),
        })
    }

    /// The lineage after the next transaction. It changes unless the same server continues its sequence, so two
    /// histories with equal positions and lineages have the same transactions.
    pub(super) fn next_lineage(&self, gtid: Option<&Gtid>) -> u64 {
        let is_next = |gtid: &Gtid| self.last_gtid.as_ref().is_some_and(|last| gtid.follows(last));
        gtid.filter(|gtid| !is_next(gtid)).map_or(self.lineage, |gtid| {
            // Keep 53 bits, which survive tools that read JSON numbers as doubles. Avoid 0, which means no lineage.
            (stable_hash([&*format!("{} {} {gtid}", self.lineage, self.position)]) >> 11).max(1)
        })
    }

    /// Moves past the next transaction.
    pub(super) fn pass(&mut self, gtid: Option<Gtid>) {
        self.lineage = self.next_lineage(gtid.as_ref());
        self.position += 1;
        match (&mut self.gtids, &gtid) {
            (Some(gtids), Some(gtid)) => gtids.add(gtid),
            _ => self.gtids = None,
        }
        self.last_gtid = gtid;
    }

    /// Moves past transactions that a restore has added to `gtid_purged`.
    pub(super) fn pass_unlogged(&mut self, unlogged: &GtidSet) {
        self.gtids = self.gtids.as_ref().map(|gtids| gtids.union(unlogged));
        self.unlogged = Some(unlogged.to_string().into());
    }
}

fn optional<T>(offset: &OffsetMap, key: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>> {
    text(offset, key)
        .map(|text| parse(&text).ok_or_else(|| invalid(key)))
        .transpose()
}

/// Fails if an altered offset is malformed, or its newest request names a table that is not copied.
pub(crate) async fn check_offset(class: Class, config: &ConfigMap, offset: &OffsetMap) -> Result<()> {
    let stored = Offset::parse(offset)?.tables;
    if !stored.is_empty() && !Schema::is_valid(&stored) {
        return Err(invalid("tables"));
    }
    let Some(Resync { mut tables, .. }) = Resync::with_tables(offset, SIGNALS)? else {
        return Ok(());
    };
    let settings = Arc::new(Settings::parse(class, config)?);
    let mut connection = Connection::open(&settings.connection).await?;
    // Look in both the offset's tables and the server's, because a table can be newer than the offset, or have vanished
    // from the server without being logged.
    let mut known = Schema::open(&mut connection, &settings, config, &stored, 0).await?;
    known.take_catalog();
    let current = Schema::current(&mut connection, &settings, config).await?;
    connection.close().await;
    for definition in known.definitions().chain(current.definitions()) {
        let name = definition.name.to_string();
        tables.retain(|table| *table != name);
    }
    tables.first().map_or(Ok(()), |name| Err(not_copied(name)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn stored_offset_keeps_its_form_and_is_not_read_as_another() {
        let json = r#"{"towpath_ordered":1,"engine":"mariadb","origin":"1","log":5,"run":6,"position":9,"lineage":7,
            "server":2,"binlog_file":"b.000003","binlog_pos":154,"gtids":"0-2-80","last_gtid":"0-2-80",
            "prepared":"{\"X'61',X'',1\":[[\"db\",\"t\"]]}","resync":3,"request":4,"tables":""}"#;
        let stored: OffsetMap = serde_json::from_str(json).unwrap();
        assert_eq!(Offset::parse(&stored).unwrap().to_map(), stored);
        let error = Position::from_offset(Flavor::MariaDb, &stored).err().unwrap();
        assert!(error.message().contains("ordered copy"), "{error}");
        assert!(Offset::parse(&stored.with("gtids", "x")).is_err());
    }

    #[test]
    fn lineage_distinguishes_histories_of_equal_length() {
        let lineage = |history: &str| {
            let mut offset = Offset::default();
            for gtid in history.split(' ') {
                offset.pass(Some(Gtid::parse(Flavor::MariaDb, gtid).unwrap()));
            }
            offset.lineage
        };
        let histories = [
            "0-1-1 0-1-2 0-1-3",
            "0-1-1 0-1-2 0-2-3",
            "0-1-1 0-2-3 0-2-4",
            "0-1-1 0-1-2 0-1-4",
            "0-1-1 1-1-2 0-1-2",
        ];
        assert_eq!(BTreeSet::from(histories.map(lineage)).len(), histories.len());
        assert_eq!(lineage("0-1-1"), lineage(histories[0]));
    }
}
