//! Lists and drops slots and publications without a stored connector, for a pipeline whose state is lost. The caller
//! decides by their names which belong to the pipeline.

use std::collections::BTreeMap;

use towpath_connect::resource::CreatedResource;
use towpath_connect::{ConfigMap, Result};
use towpath_postgres_wire::Connection;

use crate::catalog::resources;
use crate::server::database::is_true;
use crate::settings::Settings;

/// The `pgoutput` slots and the publications of the current database.
const LISTING: &str = "SELECT slot_name::text, active FROM pg_catalog.pg_replication_slots \
    WHERE plugin = 'pgoutput' AND database = pg_catalog.current_database() \
    UNION ALL SELECT pubname::text, false FROM pg_catalog.pg_publication";

/// Returns the names of the database's slots and publications, and for each, whether a slot of that name has a reader.
///
/// # Errors
/// If `config` is not a source's configuration, or the database cannot be read.
pub async fn list(config: &ConfigMap) -> Result<BTreeMap<String, bool>> {
    let settings = Settings::parse(config)?;
    let mut connection = Connection::open(&settings.connection).await?;
    let rows = connection.query(LISTING).await;
    connection.close().await;

    let mut names = BTreeMap::new();
    for row in &rows? {
        let name = row.text(0).unwrap_or_default().to_owned();
        *names.entry(name).or_default() |= is_true(row, 1);
    }
    Ok(names)
}

/// A slot and a publication with one name.
#[derive(Debug)]
pub struct Leftover(ConfigMap);

impl Leftover {
    pub fn new(config: &ConfigMap, name: &str) -> Self {
        let mut config = config.clone();
        config.insert("slot.name", name);
        config.insert("publication.name", name);
        Self(config)
    }

    /// Returns the slot and the publication, in the order in which to drop them.
    ///
    /// # Errors
    /// If the name is not valid for a slot.
    pub fn resources(&self) -> Result<[CreatedResource; 2]> {
        let settings = Settings::parse(&self.0)?;
        Ok([resources::slot(&settings), resources::publication(&settings)])
    }

    /// Drops one of the [`Self::resources`], and returns whether it existed.
    ///
    /// # Errors
    /// If the slot has a reader, the role may not drop the resource, or the database is unreachable.
    pub async fn drop_resource(&self, resource: &CreatedResource) -> Result<bool> {
        let settings = Settings::parse(&self.0)?;
        Box::pin(resources::drop_resource(&settings, resource)).await
    }
}
