//! The state of an index, including what the sink stores in its `_meta`, and the changes that an event needs in it.
//! This module sends no requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map as Object, Value as Json, json};
use towpath_connect::{ConnectorError, Result};
use towpath_search_client::index::{Field, META_KEY, Meta, Position, identity};
use towpath_search_client::kind::Kind;

use super::layout::{Column, Layout};

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// The name in requests, which may be an alias.
    pub(super) name: Arc<str>,
    /// See [`identity`].
    pub(super) identity: String,
    pub(super) meta: Meta,
    pub(super) aliases: Object<String, Json>,
    /// The other members of `_meta`, which an update would otherwise remove.
    other_meta: Object<String, Json>,
    mappings: Json,
    is_alias: bool,
}

/// Why an event cannot be written to an index as it is.
#[derive(Debug)]
pub(super) enum Conflict<'l> {
    /// The index belongs to another connector.
    Connector,
    /// The index belongs to another source table.
    Table,
    Key,
    /// The values do not fit the field's mapping. `mapped_for` is `None` if the user chose that mapping.
    Field {
        column: &'l Column,
        mapped_for: Option<Kind>,
    },
}

/// The `_meta` and the additional field mappings that an event needs.
#[derive(Debug)]
pub(super) struct Update {
    pub(super) meta: Meta,
    pub(super) properties: Object<String, Json>,
}

impl Index {
    /// The definition of an index that does not exist yet.
    pub(super) fn new(name: &Arc<str>, connector: &str) -> Self {
        let mut index = Self {
            name: Arc::clone(name),
            ..Self::default()
        };
        index.meta.created_as = Some(name.to_string());
        connector.clone_into(&mut index.meta.connector);
        index
    }

    /// Parses the response to `GET /name`.
    pub(super) fn from_response(name: &Arc<str>, response: &Json) -> Result<Self> {
        let mut found = response.as_object().into_iter().flatten();
        let (Some((concrete, definition)), None) = (found.next(), found.next()) else {
            return Err(ConnectorError::config(format!(
                "\"{name}\" does not name exactly one index, so change events cannot be applied to it; point the \
                 alias to one index, or choose another name in `change.events.index.format`"
            )));
        };

        let object = |value: &Json| value.as_object().cloned().unwrap_or_default();
        let mut other_meta = object(&definition["mappings"]["_meta"]);
        let meta = other_meta
            .remove(META_KEY)
            .map(serde_json::from_value)
            .transpose();
        let meta = meta.map_err(|cause| {
            let message =
                format!("cannot parse `_meta.{META_KEY}` of index \"{name}\"; remove it from the mapping");
            ConnectorError::external(message).with_source(cause)
        })?;

        Ok(Self {
            name: Arc::clone(name),
            identity: identity(definition),
            meta: meta.unwrap_or_default(),
            aliases: object(&definition["aliases"]),
            other_meta,
            mappings: definition["mappings"].clone(),
            is_alias: *concrete != **name,
        })
    }

    /// Whether the sink created the index. Only such an index may be deleted.
    pub(super) fn is_created_by_sink(&self) -> bool {
        !self.is_alias && self.meta.created_as.as_deref() == Some(&*self.name)
    }

    pub(super) fn has_other_connector(&self, connector: &str) -> bool {
        !self.meta.connector.is_empty() && self.meta.connector != connector
    }

    /// The patterns that limit what the index stores in `_source`.
    pub(super) fn source_filters(&self) -> impl Iterator<Item = &str> {
        let lists = ["includes", "excludes"].map(|list| self.mappings["_source"][list].as_array());
        lists.into_iter().flatten().flatten().filter_map(Json::as_str)
    }

    /// The definition of an empty index that replaces this one.
    pub(super) fn successor(mut self) -> Self {
        self.meta.key.clear();
        self.meta.fields.clear();
        self.meta.forgotten.clear();
        self
    }

    /// The mapping that stores `_meta` and adds `properties`.
    pub(super) fn mapping_body(&self, properties: &Object<String, Json>) -> Json {
        let mut meta = self.other_meta.clone();
        meta.insert(META_KEY.to_owned(), json!(self.meta));
        json!({ "_meta": meta, "properties": properties })
    }

    /// Whether the record is a redelivery that precedes an already applied truncation. A record without a timestamp
    /// could instead be from a recreated topic.
    pub(super) fn is_superseded(&self, position: Position) -> bool {
        let precedes = |truncation| position.timestamp > 0 && position.precedes(truncation);
        self.meta.truncation.is_some_and(precedes)
    }

    pub(super) fn plan<'l>(
        &self,
        connector: &str,
        layout: &'l Layout,
        position: Position,
    ) -> Result<Update, Conflict<'l>> {
        let mut meta = self.meta.clone();
        let mut properties = Object::new();
        if meta.connector.is_empty() {
            connector.clone_into(&mut meta.connector);
        }

        let is_other_connector = self.has_other_connector(connector);
        if is_other_connector && !layout.may_share_index {
            return Err(Conflict::Connector);
        }

        if meta.table.is_empty() {
            meta.table.clone_from(&layout.table);
        }
        let is_other_table = !layout.table.is_empty() && meta.table != layout.table;
        if is_other_table && !layout.may_share_index {
            return Err(Conflict::Table);
        }

        meta.is_merged |= is_other_connector || is_other_table || layout.has_merged_key();
        if layout.is_snapshot && !meta.is_merged {
            meta.forget_fields(position);
        }

        for column in &layout.columns {
            let name = &*column.name;
            let kind = column.form.kind();
            meta.forgotten.remove(name);
            let Some(mapping) = self.mapping(name) else {
                properties.insert(name.to_owned(), kind.mapping());
                meta.fields.insert(
                    name.to_owned(),
                    Field {
                        kind,
                        since: position,
                    },
                );
                continue;
            };

            // Trust the kind in `_meta` only if the mapping still matches it, because the user may have reindexed with
            // another mapping and kept `_meta`.
            let is_unchanged = |own: &Kind| own.mapping()["type"] == mapping["type"];
            let mapped_for = meta.fields.get(name).map(|field| field.kind).filter(is_unchanged);
            let fits = match mapped_for {
                Some(own) => kind.fits_kind(own),
                None => kind.fits_mapping(mapping, column.form.is_whole()),
            };
            if !fits {
                return Err(Conflict::Field { column, mapped_for });
            }
        }

        if meta.key.is_empty() {
            meta.key.clone_from(&layout.key_types);
        }
        // Compare the key columns as sets. Their order may differ, because document IDs keep using the stored order.
        let is_same_key = meta.key.iter().collect::<BTreeSet<_>>() == layout.key_types.iter().collect();
        if !layout.key_types.is_empty() && !is_same_key {
            return Err(Conflict::Key);
        }
        Ok(Update { meta, properties })
    }

    /// The mapping of a field. The search engines nest the parts of a name with dots, unless `subobjects` is off.
    pub(super) fn mapping(&self, name: &str) -> Option<&Json> {
        let nested = || {
            let mut parts = name.split('.');
            parts.try_fold(&self.mappings, |parent, part| parent["properties"].get(part))
        };
        self.mappings["properties"].get(name).or_else(nested)
    }
}
