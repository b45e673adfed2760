//! Caches the read plans for registered schemas.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{ConnectorError, Result, Value};
use towpath_schema_registry::{KnownSchema, Payload};

use crate::files::Files;
use crate::read;
use crate::read_plan::{Plan, Root, plan};
use crate::settings::Settings;
use crate::value_error;

/// Read plans, keyed by the writer schema's address and the message indexes.
#[derive(Debug)]
pub(crate) struct Readers {
    limit: usize,
    plans: HashMap<(usize, Vec<i32>), Entry>,
    last: Option<Entry>,
}

/// A plan and the schemas it was built for. The entry keeps the schemas alive, so their addresses cannot be reused.
#[derive(Clone, Debug)]
struct Entry {
    written: Arc<KnownSchema>,
    wanted: Option<Arc<KnownSchema>>,
    path: Vec<i32>,
    plan: Arc<Plan>,
}

/// The reason a read plan cannot be built.
#[derive(Debug)]
pub(crate) enum PlanError {
    /// This record's message indexes refer to a type that its schema lacks.
    Indexes(ConnectorError),
    /// The schema is unusable, so no message of this type can be read.
    Schema(ConnectorError),
}

impl PlanError {
    pub(crate) fn into_cause(self) -> ConnectorError {
        let (Self::Indexes(cause) | Self::Schema(cause)) = self;
        cause
    }
}

impl From<ConnectorError> for PlanError {
    fn from(error: ConnectorError) -> Self {
        Self::Schema(error)
    }
}

impl Readers {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            plans: HashMap::new(),
            last: None,
        }
    }

    pub(crate) fn get(&mut self, payload: &Payload, settings: &Settings) -> Result<Arc<Plan>, PlanError> {
        if let Some(last) = &self.last
            && last.is_for(payload)
        {
            return Ok(Arc::clone(&last.plan));
        }

        let key = (
            Arc::as_ptr(&payload.schema).addr(),
            payload.message_indexes.clone(),
        );
        let entry = match self.plans.get(&key) {
            Some(entry) if entry.is_for(payload) => entry.clone(),
            _ => {
                let entry = Entry {
                    written: Arc::clone(&payload.schema),
                    wanted: payload.reader.clone(),
                    path: payload.message_indexes.clone(),
                    plan: Arc::new(make(payload, settings)?),
                };
                if self.plans.len() >= self.limit {
                    self.plans.clear();
                }
                self.plans.insert(key, entry.clone());
                entry
            }
        };

        let plan = Arc::clone(&entry.plan);
        self.last = Some(entry);
        Ok(plan)
    }
}

impl Entry {
    fn is_for(&self, payload: &Payload) -> bool {
        let wanted = match (&self.wanted, &payload.reader) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (None, None) => true,
            _ => false,
        };
        wanted && Arc::ptr_eq(&self.written, &payload.schema) && self.path == payload.message_indexes
    }
}

fn make(payload: &Payload, settings: &Settings) -> Result<Plan, PlanError> {
    let written = Files::from_known(&payload.schema)?;
    let name = written.message_at(&payload.message_indexes).ok_or_else(|| {
        PlanError::Indexes(ConnectorError::data(format!(
            "Invalid message indexes: {:?}: schema {} has no such message",
            payload.message_indexes, payload.schema.id
        )))
    })?;
    let Some(wanted) = &payload.reader else {
        return Ok(plan(&written, &name, payload.schema.version, settings)?);
    };
    let files = Files::from_known(wanted)?;
    let name = if files.symbols().contains_key(&name) {
        name
    } else {
        files.message_at(&[0]).unwrap_or(name)
    };
    Ok(plan(&files, &name, wanted.version, settings)?)
}

impl Plan {
    /// Reads a message. Strings and bytes are zero-copy slices of `bytes`.
    pub(crate) fn read(&self, bytes: &Bytes) -> value_error::Result<Value> {
        match &self.root {
            Root::Struct(reader) => read::message(&self.schema, reader, bytes),
            Root::Wrapper(reader) => read::wrapper(*reader, bytes),
        }
    }
}
