//! An in-memory registry for converters whose output never reaches Kafka, such as those of a verification.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indexmap::IndexSet;
use uuid::Uuid;

use crate::client::RegistryError;
use crate::schema::{KnownSchema, SchemaText};
use crate::wire::SchemaId;

/// The maximum number of schemas. A connector needs far fewer: a few for each of its tables.
const MAX_SCHEMAS: i32 = 100_000;
/// The first twelve bytes of every GUID. The other four are the ID.
const GUID_PREFIX: &[u8; 12] = b"towpath-temp";

tokio::task_local! {
    /// The scratch registry for converters that are being created. It is a task-local, because converters are created
    /// through the plugin API, which passes only a configuration.
    static CURRENT: ScratchRegistry;
}

/// Replaces the real registry for each schema that a converter would register or expect to be registered. A schema that
/// the configuration selects, as with `use.latest.version`, still comes from the real registry. Clones share their
/// schemas.
///
/// IDs count down from `i32::MAX`, because a real registry's IDs count up.
#[derive(Clone, Debug, Default)]
pub struct ScratchRegistry {
    schemas: Arc<Mutex<IndexSet<Arc<SchemaText>>>>,
    /// See [`Self::beside_a_writer`].
    writer_lag: Option<Duration>,
}

impl ScratchRegistry {
    /// Creates a registry for converters that imitate another writer, which is at most `lag` behind. They use the real
    /// registry's ID for each schema that the writer has registered, so that both write the same bytes.
    pub fn beside_a_writer(lag: Duration) -> Self {
        Self {
            schemas: Arc::default(),
            writer_lag: Some(lag),
        }
    }

    /// Whether `id` can be from a scratch registry.
    pub fn may_have_assigned(id: i32) -> bool {
        id > i32::MAX - MAX_SCHEMAS
    }

    /// How long to wait for a schema to appear in the real registry, or `None` if that is not asked. Nothing is awaited
    /// once a schema has not appeared, because the writer's schemas are then known to differ.
    pub(crate) fn registration_timeout(&self) -> Option<Duration> {
        let lag = self.writer_lag?;
        Some(if self.lock().is_empty() {
            lag
        } else {
            Duration::ZERO
        })
    }

    /// Calls `create`. The converters that it creates, including delegates, use this registry for as long as they live.
    pub fn attach<R>(&self, create: impl FnOnce() -> R) -> R {
        CURRENT.sync_scope(self.clone(), create)
    }

    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub(crate) fn register(&self, schema: &Arc<SchemaText>) -> Result<KnownSchema, RegistryError> {
        let mut schemas = self.lock();
        let index = schemas.get_index_of(schema).unwrap_or(schemas.len());
        let index = i32::try_from(index).ok().filter(|index| *index < MAX_SCHEMAS);
        let too_many =
            || RegistryError::Blocking(format!("the records have more than {MAX_SCHEMAS} schemas"));
        let id = i32::MAX - index.ok_or_else(too_many)?;
        schemas.insert(Arc::clone(schema));
        Ok(known(id, schema))
    }

    /// Returns the schema with this ID, or `None` if the ID is not from this registry.
    pub(crate) fn find(&self, id: SchemaId) -> Option<KnownSchema> {
        let id = match id {
            SchemaId::Id(id) => id,
            SchemaId::Guid(guid) => i32::from_be_bytes(*guid.strip_prefix(GUID_PREFIX)?.first_chunk()?),
        };
        let index = usize::try_from(i32::MAX.checked_sub(id)?).ok()?;
        self.lock().get_index(index).map(|schema| known(id, schema))
    }

    fn lock(&self) -> MutexGuard<'_, IndexSet<Arc<SchemaText>>> {
        self.schemas.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn known(id: i32, schema: &Arc<SchemaText>) -> KnownSchema {
    let guid = Uuid::from_slice(&[GUID_PREFIX.as_slice(), id.to_be_bytes().as_slice()].concat());
    KnownSchema {
        id,
        guid: guid.ok().map(Uuid::into_bytes),
        schema: Arc::clone(schema),
        // Converters generate schemas without references.
        referenced: Vec::new(),
        version: None,
    }
}
