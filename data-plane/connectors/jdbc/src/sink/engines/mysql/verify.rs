//! Reads a MySQL or MariaDB table for `kcctl verify`. Rows come over the binary protocol, because the text protocol
//! prints only six digits of a `FLOAT`. The `types` module imitates the server's conversions, which no cast reproduces.

mod times;
mod types;

use async_trait::async_trait;
use futures::TryStreamExt;
use mysql_async::Row;
use mysql_async::prelude::Queryable;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::{errors, watched};
use towpath_sql_client::silence::TARGET_LIMIT;

use super::MySqlStore;
use crate::sink::cell::Kind;
use crate::sink::settings::SinkSettings;
use crate::sink::store::{Store, TargetColumn};
use crate::sink::verify::session::{Page, Role, TargetSession};
use times::Fractions;
use types::{Form, MySqlType};

const SESSION: &str = "SELECT VERSION(), @@session.sql_mode, \
     IF(@@session.time_zone = 'SYSTEM', @@system_time_zone, @@session.time_zone)";

/// A session in UTC, which remembers how the sink's session converts values.
pub(crate) struct MySqlTarget {
    store: MySqlStore,
    fractions: Fractions,
    writes_in_utc: bool,
}

#[async_trait]
impl TargetSession for MySqlTarget {
    const DATABASE: Database = Database::MySql;

    type Type = MySqlType;

    async fn open(settings: &SinkSettings) -> Result<Self, DbError> {
        let mut store = MySqlStore::open(&settings.connection).await?;
        if settings.events.keeps_source_types {
            store.use_neutral_session().await?;
        }
        let row = store.read(SESSION).await?.concat();
        let [version, mode, zone] = <[String; 3]>::try_from(row).unwrap_or_default();
        store.use_neutral_session().await?;
        let limit = store.silence.limit_sends(TARGET_LIMIT);
        if !limit.is_empty() {
            store.run(&limit).await?;
        }

        let rounds = mode.contains("TIME_ROUND_FRACTIONAL")
            || !(version.contains("MariaDB") || mode.contains("TIME_TRUNCATE_FRACTIONAL"));
        Ok(Self {
            store,
            fractions: if rounds {
                Fractions::Rounded
            } else {
                Fractions::Truncated
            },
            writes_in_utc: matches!(zone.as_str(), "UTC" | "+00:00"),
        })
    }

    fn store(&mut self) -> &mut dyn Store {
        &mut self.store
    }

    fn column_type(&self, column: &TargetColumn, role: Role) -> Result<MySqlType, String> {
        let kind = &column.field_type.kind;
        let Some(mut form) = Form::new(column, role).filter(|form| form.takes(kind)) else {
            return Err(format!(
                "the verification cannot repeat how the database converts the field to {}",
                column.sql_type
            ));
        };

        let gets_instants = matches!(kind, Kind::Timestamp { .. } | Kind::Instant)
            && self.store.literals.writes_instant(column);
        if let Form::Instant(digits) = form
            && !gets_instants
        {
            if !self.writes_in_utc {
                return Err(
                    "the sink writes local times to it, in a session whose time zone is not UTC".to_owned(),
                );
            }
            form = Form::DateTime(digits);
        }

        if role == Role::Key && !form.can_be_key() {
            return Err(format!(
                "rows cannot be read in the order of this {}",
                column.sql_type
            ));
        }
        Ok(MySqlType {
            form,
            role,
            fractions: self.fractions,
        })
    }

    async fn read(&mut self, sql: String, types: &[MySqlType], mut page: Page) -> Result<Page, DbError> {
        let session = &mut self.store.session;
        let display_url = session.display_url.clone();
        let failed = |error| errors::while_running(error, &display_url);
        let (conn, watchdog) = session.conn()?;
        let rows = conn.exec_stream::<Row, _, _>(sql.as_str(), ());
        let mut rows = watched(watchdog, rows).await.map_err(failed)?;
        while let Some(row) = watched(watchdog, rows.try_next()).await.map_err(failed)? {
            push(&mut page, row, types);
        }
        Ok(page)
    }

    async fn close(self) {
        Store::close(Box::new(self.store)).await;
    }
}

fn push(page: &mut Page, row: Row, types: &[MySqlType]) {
    let values = row.unwrap_raw().into_iter().zip(types);
    page.push(values.map(|(value, column_type)| column_type.value(value?)));
}
