//! The offset of an ordered source. It has none of Debezium's position fields, so no release mistakes it for a Debezium
//! offset.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_cdc::requests::SIGNALS;
use towpath_connect::{ConfigMap, OffsetMap, OffsetValue, Result};
use towpath_copy::connector::offset::{self, Resync, VERSION, VERSION_KEY, invalid, not_copied, text};
use towpath_postgres_wire::{Connection, Lsn};

use super::tables;
use super::tables::hidden::HiddenTables;
use crate::catalog::survey::CatalogSnapshot;
use crate::server::position::Run;
use crate::settings::Settings;

#[derive(Clone, Debug, Default)]
pub(super) struct Offset {
    /// The system identifier and the database's OID. Empty before the first connection.
    pub(super) origin: Arc<str>,
    /// Like `origin`, after an accepted `pg_upgrade`. The stream keeps `origin`, so that sinks continue.
    pub(super) upgraded: Option<Arc<str>>,
    pub(super) server: Option<Run>,
    /// Why the server no longer has the history that was sent. The reason is stored because the server's log can look
    /// valid again later.
    pub(super) gap: Option<Arc<str>>,
    /// 0 if the next run starts a new log.
    pub(super) log: u64,
    pub(super) run: u64,
    pub(super) position: Lsn,
    /// The position of the last change of rows or definitions. A server whose log reaches this position has lost
    /// nothing that a copy has.
    pub(super) changed: Lsn,
    /// The last request to resync all tables.
    pub(super) resync: u64,
    /// The last request to resync any table.
    pub(super) request: u64,
    /// See [`tables::decode`].
    pub(super) tables: Arc<str>,
    /// See [`HiddenTables`].
    pub(super) hidden: Option<Arc<str>>,
}

impl Offset {
    /// Identifies the database that was last read.
    pub(super) fn database(&self) -> &str {
        self.upgraded.as_deref().unwrap_or(&self.origin)
    }

    /// Parses a stored offset. An offset of the default format counts as no offset, because no ordered sink has the
    /// rows that it covers.
    pub(super) fn parse(offset: &OffsetMap) -> Result<Self> {
        if !offset::is_readable(offset)? {
            return Ok(Self::default());
        }

        let number = |key| offset::number(offset, key);
        let hidden = text(offset, "hidden");
        if hidden
            .as_ref()
            .is_some_and(|text| HiddenTables::decode(text).is_none())
        {
            return Err(invalid("hidden"));
        }
        let server = offset
            .get_long("timeline")
            .zip(offset.get_long("server_start_ms"));
        Ok(Self {
            origin: text(offset, "origin").ok_or_else(|| invalid("origin"))?,
            server: server.map(|(timeline, started_ms)| Run { timeline, started_ms }),
            upgraded: text(offset, "upgraded"),
            gap: text(offset, "gap"),
            log: number("log")?,
            run: number("run")?,
            position: Lsn(number("position")?),
            changed: Lsn(number("changed")?),
            resync: number("resync")?,
            request: number("request")?,
            tables: text(offset, "tables")
                .filter(|text| tables::decode(text).is_some())
                .ok_or_else(|| invalid("tables"))?,
            hidden,
        })
    }

    pub(super) fn to_map(&self) -> OffsetMap {
        let number = |number: u64| Some(OffsetValue::Long(number.cast_signed()));
        OffsetMap::of_distinct([
            (VERSION_KEY, Some(VERSION.into())),
            ("position", number(self.position.0)),
            ("changed", number(self.changed.0)),
            ("log", number(self.log)),
            ("run", number(self.run)),
            ("origin", Some(OffsetValue::String(Arc::clone(&self.origin)))),
            ("upgraded", self.upgraded.clone().map(OffsetValue::String)),
            ("timeline", self.server.map(|server| server.timeline.into())),
            (
                "server_start_ms",
                self.server.map(|server| server.started_ms.into()),
            ),
            ("gap", self.gap.clone().map(OffsetValue::String)),
            ("resync", number(self.resync)),
            ("request", number(self.request)),
            ("tables", Some(OffsetValue::String(Arc::clone(&self.tables)))),
            ("hidden", self.hidden.clone().map(OffsetValue::String)),
        ])
    }
}

/// Fails if an altered offset is malformed, or its newest request names a table that is not copied.
pub(crate) async fn check_offset(config: &ConfigMap, offset: &OffsetMap) -> Result<()> {
    Offset::parse(offset)?;
    let Some(request) = Resync::with_tables(offset, SIGNALS)? else {
        return Ok(());
    };
    let settings = Settings::parse(config)?;
    let connection = Connection::open(&settings.connection).await?;
    let survey = CatalogSnapshot::read(&connection, &settings).await?;
    connection.close().await;
    let copied: BTreeSet<_> = survey.tables.iter().map(|table| &table.name).collect();
    let unknown = request.tables.iter().find(|name| !copied.contains(name));
    unknown.map_or(Ok(()), |name| Err(not_copied(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::position::Position;

    #[test]
    fn stored_offset_keeps_its_form_and_is_not_read_as_another() {
        let json = r#"{"towpath_ordered":1,"position":9,"changed":8,"log":5,"run":6,"origin":"7/1","timeline":1,
            "server_start_ms":2,"resync":3,"request":4,"tables":"7.1/2f0,0/6.4000.0.0.4010|0.17.0.1,0.19|4000.4000|||"}"#;
        let stored: OffsetMap = serde_json::from_str(json).unwrap();
        let offset = Offset::parse(&stored).unwrap();
        assert_eq!(offset.to_map(), stored);
        assert_eq!(
            tables::encode(&tables::decode(&offset.tables).unwrap()),
            *offset.tables
        );

        assert!(
            Position::from_offset(&stored)
                .unwrap_err()
                .message()
                .contains("ordered copy")
        );
        assert_eq!(Offset::parse(&Position::at(Lsn(9)).to_offset()).unwrap().log, 0);
        assert!(Offset::parse(&stored.clone().with("tables", "x")).is_err());
        assert!(
            Offset::parse(&stored.with(VERSION_KEY, 2))
                .unwrap_err()
                .message()
                .contains("later release")
        );
    }
}
