//! Creates, alters, renames, publishes and drops the tables' indexes. Readers see the result only after the commit.

use std::sync::Arc;

use serde_json::{Value as Json, json};
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::{Name, Problem};
use towpath_copy::sink::{Alteration, FaultKind, Place, Publication, Role};

use super::Session;
use super::cluster::{Object, object, remove_alias};
use super::documents::Shape;
use super::errors::{Concerning, Result, diverged, is_transient, rejected, vanished};
use super::names::{alias_of, stem};
use super::settings::PREFIX;
use super::state::Index;
use crate::admin::encoded;
use crate::events::index::identity;
use crate::events::kind::room_for_columns;
use crate::scroll::Scroll;
use crate::verify::definitions::stores_source;

/// All tables wait while an index is rewritten, so a larger one is reloaded instead.
const MAX_REWRITTEN_DOCUMENTS: usize = 200_000;

impl Session {
    pub(super) fn index(&self, place: &Place) -> Result<&Index> {
        let index = self.state.index(place.mark());
        index.ok_or_else(|| place.fault(FaultKind::Diverged, vanished()).into())
    }

    pub(super) fn shape(&self, place: &Place) -> Result<Arc<Shape>> {
        Ok(Arc::new(Shape::new(place, self.index(place)?)))
    }

    /// Call this before relying on an index's documents.
    pub(super) async fn require_intact(&self, place: &Place) -> Result<()> {
        let index = self.index(place)?;
        if self
            .state
            .is_intact(index, &self.cluster.settings(&index.name).await?)
        {
            return Ok(());
        }
        Err(place.fault(FaultKind::Diverged, vanished()).into())
    }

    /// Gives the table a new, empty index. Only the fields that no template maps get the sink's mappings.
    pub(super) async fn create(&mut self, place: &Place) -> Result<()> {
        self.require_unblocked(place).await?;
        let (cluster, alias) = (Arc::clone(&self.cluster), alias_of(&place.definition));
        let name = cluster.names.index(alias, self.state.next_version());
        let mut template = cluster.missed_template(alias, &name).await?;
        let mut template_aliases = object(&template.remove("aliases").unwrap_or_default());
        let definition = cluster.create(&name, &template.into(), alias).await?;
        let premature = object(&definition["aliases"]);
        cluster
            .change_aliases(premature.keys().map(|alias| remove_alias(&name, alias)).collect())
            .await?;
        template_aliases.extend(premature);
        // An alias can have only one write index, so the next index of that template could not be created.
        for definition in template_aliases.values_mut().filter_map(Json::as_object_mut) {
            definition.remove("is_write_index");
        }

        let (mappings, settings) = (&definition["mappings"], &definition["settings"]["index"]);
        let field_type =
            |(name, mapping): (String, Json)| (name, mapping["type"].as_str().unwrap_or("object").to_owned());
        let is_reload = self.state.index(visible(place).mark()).is_some()
            || !cluster.replaceable(alias).await?.is_empty();
        let is_hidden = is_reload && settings["hidden"] != "true";
        let index = Index {
            name: name.clone(),
            alias: alias.to_owned(),
            identity: self.state.identify(&definition),
            is_hidden,
            template_fields: object(&mappings["properties"])
                .into_iter()
                .map(field_type)
                .collect(),
            template_aliases,
            replaces: None,
        };
        self.state.set_index(place.mark(), Some(index));
        if !stores_source(&mappings["_source"], settings) || mappings["_routing"]["required"] == true {
            let reason = format!(
                "an index template for \"{alias}\" requires routing, or does not store the original `_source`"
            );
            return Err(rejected(place, reason, "remove that from the template"));
        }
        let mut changes = room_for_columns(place.definition.columns.len(), settings);
        if is_hidden {
            changes.insert("index.hidden".to_owned(), true.into());
        }
        if !changes.is_empty() {
            cluster.update(&name, "/_settings", changes.into()).await?;
        }
        let mapping = self.shape(place)?.mapping(None);
        Ok(cluster.update(&name, "/_mapping", mapping).await?)
    }

    /// Adds fields in place. Any other change of the documents needs a new index, because mappings cannot be removed.
    pub(super) async fn alter(&mut self, Alteration { place, definition }: &Alteration) -> Result<()> {
        self.require_intact(place).await?;
        let altered = Place {
            definition: Arc::clone(definition),
            ..*place
        };
        let (old, new) = (self.shape(place)?, self.shape(&altered)?);
        if new.keeps_documents_of(&old) {
            match self
                .cluster
                .update(&old.index, "/_mapping", new.mapping(Some(&old)))
                .await
            {
                // The field has another mapping already, or exceeds the limit.
                Err(error) if !is_transient(&error) => {}
                outcome => return Ok(outcome?),
            }
        }
        let mut scroll = Scroll::new(self.cluster.admin.clone(), &old.index);
        let outcome = self.rewrite(&mut scroll, &old, &altered).await;
        scroll.free().await;
        outcome
    }

    pub(super) async fn rename(&mut self, place: &Place, alias: &str) -> Result<()> {
        match self.state.index(place.mark()).cloned() {
            Some(index) => self.show(place, index, alias).await,
            None => Ok(()),
        }
    }

    pub(super) async fn publish(&mut self, Publication { staging, source, .. }: &Publication) -> Result<()> {
        self.require_intact(staging).await.concerning(staging)?;
        let (mut index, place) = (self.index(staging)?.clone(), visible(staging));
        index.replaces = self.find_replaced(&place, source).await.concerning(&place)?;
        self.state.set_index(staging.mark(), None);
        self.show(&place, index, alias_of(&place.definition))
            .await
            .concerning(&place)
    }

    /// Returns the identity of the index with the table's name, if that is the predecessor's copy of `source`.
    async fn find_replaced(&self, place: &Place, source: &Name) -> Result<Option<String>> {
        let name = alias_of(&place.definition);
        if self.cluster.replaceable(name).await?.get(name) != Some(source) {
            return Ok(None);
        }
        let found = self
            .cluster
            .settings(name)
            .await?
            .remove(name)
            .unwrap_or_default();
        match blockage(name, &found) {
            Some(problem) => Err(place.fault(FaultKind::Rejected, problem).into()),
            None => Ok(Some(identity(&found))),
        }
    }

    pub(super) async fn drop_index(&mut self, place: &Place) -> Result<()> {
        self.require_unblocked(place).await?;
        self.state.set_index(place.mark(), None);
        Ok(())
    }

    pub(super) async fn set_aside(&mut self, place: &Place) -> Result<()> {
        let alias = format!("{}_dropped_{}", stem(alias_of(&place.definition)), place.number);
        self.rename(place, &alias).await?;
        self.state.set_aside(place.number);
        Ok(())
    }

    async fn rewrite(&mut self, scroll: &mut Scroll, old: &Shape, altered: &Place) -> Result<()> {
        let mut hits = scroll.next_page().await?;
        if scroll.total() > MAX_REWRITTEN_DOCUMENTS {
            return Err(diverged(altered, "a schema change affects all documents of a large index").into());
        }
        self.create(altered).await?;
        let new = self.shape(altered)?;
        let origins = Vec::from_iter(
            altered
                .definition
                .columns
                .iter()
                .map(|column| (old.position(column.id), column.fill.as_deref())),
        );
        while !hits.is_empty() {
            for hit in hits {
                let stored = old.fields.read(hit.source.as_deref())?;
                let stored = Vec::from_iter(Cells::new(&stored));
                let row = cells::encode(
                    origins
                        .iter()
                        .map(|(at, fill)| at.map_or(Cell::from(*fill), |at| stored[at])),
                );
                self.put(&new, &row).await?;
            }
            hits = scroll.next_page().await?;
        }
        Ok(())
    }

    /// Makes `index` the table's visible one. It checks now what could keep the alias from moving after the commit, when
    /// an error would stop all tables.
    async fn show(&mut self, place: &Place, index: Index, alias: &str) -> Result<()> {
        // Names that tables exchange pass through a temporary one, which is not valid and is never committed.
        let holders = if alias.starts_with('_') {
            Object::new()
        } else {
            self.cluster.settings(alias).await?
        };
        let gives_way = |holder: &str| match self.state.owner(holder) {
            Some((number, index)) => number == place.number || index.alias == alias,
            None => self.state.is_stray(holder) || index.replaces == Some(identity(&holders[holder])),
        };
        if let Some(holder) = holders.keys().find(|holder| !gives_way(holder)) {
            let reason = format!(
                "the target already has an index or alias \"{alias}\", which this copy did not create"
            );
            return Err(rejected(place, reason, free_name_advice(holder, alias)));
        }
        self.require_unblocked(place).await?;
        self.state.set_index(
            place.mark(),
            Some(Index {
                alias: alias.to_owned(),
                ..index
            }),
        );
        Ok(())
    }

    /// A visible index that someone has closed or made read-only is not replaced.
    async fn require_unblocked(&self, place: &Place) -> Result<()> {
        let Some(Index { name, .. }) = self
            .state
            .index(place.mark())
            .filter(|_| place.role == Role::Visible)
        else {
            return Ok(());
        };
        let found = self
            .cluster
            .settings(name)
            .await?
            .remove(name)
            .unwrap_or_default();
        blockage(name, &found).map_or(Ok(()), |problem| {
            Err(place.fault(FaultKind::Rejected, problem).into())
        })
    }
}

/// Why the index with these settings may not be replaced, if it may not.
pub(super) fn blockage(name: &str, found: &Json) -> Option<Problem> {
    let (settings, path) = (&found["settings"]["index"], encoded(name));
    let block = ["read_only", "write"]
        .into_iter()
        .find(|block| settings["blocks"][block] == "true");
    let (state, request) = match block {
        Some(block) => (
            "read-only",
            format!(
                "PUT /{path}/_settings {}",
                json!({ format!("index.blocks.{block}"): false })
            ),
        ),
        None if settings["verified_before_close"] == "true" => ("closed", format!("POST /{path}/_open")),
        None => return None,
    };
    Some(Problem::new(
        format!("index \"{name}\" is {state}"),
        format!("in the target, run `{request}`"),
    ))
}

fn visible(place: &Place) -> Place {
    Place {
        role: Role::Visible,
        ..place.clone()
    }
}

/// `holder` is the index that has `name`, as its own or as an alias.
pub(super) fn free_name_advice(holder: &str, name: &str) -> String {
    let alias = if holder == name {
        String::new()
    } else {
        format!("/_alias/{}", encoded(name))
    };
    format!(
        "choose another index prefix (`{PREFIX}`), or if it is not needed, run `DELETE /{}{alias}` in the target",
        encoded(holder)
    )
}
