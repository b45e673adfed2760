//! Creates, alters, renames, publishes and drops the tables' indexes. Readers see the result only after the commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use towpath_connect::ConnectorError;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::keys::EMBED;
use towpath_copy::messages::{Name, Problem, Table};
use towpath_copy::sink::{Alteration, FaultKind, Place, Publication, Role};
use towpath_search_client::admin::encoded;
use towpath_search_client::index::{PIPELINE_KEYS, has_ingest_pipeline, identity, stores_source};
use towpath_search_client::kind::raised_field_limit;
use towpath_search_client::scroll::Scroll;

use crate::cluster::{Cluster, Object, object, remove_alias};
use crate::documents::{Shape, UNSIGNED_LONG};
use crate::errors::{ForTable, Result, changed_by_pipeline, diverged, index_lost, is_transient, rejected};
use crate::names::{alias_of, stem};
use crate::state::{Index, State};
use crate::writer::Writer;
use crate::{PREFIX, embedding, vectors};

/// A schema change reloads an index that has more documents than this, because a rewrite would block all other tables.
const MAX_REWRITTEN_DOCUMENTS: usize = 200_000;

pub(crate) fn index_of<'a>(state: &'a State, place: &Place) -> Result<&'a Index> {
    let index = state.index(place.mark());
    index.ok_or_else(|| place.fault(FaultKind::Diverged, index_lost()).into())
}

pub(crate) fn shape_of(state: &State, place: &Place) -> Result<Arc<Shape>> {
    Ok(Arc::new(Shape::new(place, index_of(state, place)?)))
}

/// Returns the settings of the table's index. Fails if the index was deleted, recreated or restored.
async fn require_intact(cluster: &Cluster, state: &State, place: &Place) -> Result<Json> {
    let index = index_of(state, place)?;
    let found = cluster.settings(&index.name).await?;
    if state.is_intact(index, &found) {
        return Ok(found[&index.name]["settings"]["index"].clone());
    }
    Err(place.fault(FaultKind::Diverged, index_lost()).into())
}

/// Fails unless documents can be read back as rows. With an ingest pipeline, that requires checksums.
pub(crate) async fn require_readable(cluster: &Cluster, state: &State, place: &Place) -> Result<()> {
    let settings = require_intact(cluster, state, place).await?;
    if has_ingest_pipeline(&settings) && !index_of(state, place)?.has_checksums {
        return Err(changed_by_pipeline(place));
    }
    if vectors::are_omitted(cluster, index_of(state, place)?).await? {
        return Err(diverged(place, vectors::NOT_STORED).into());
    }
    Ok(())
}

/// Returns the ingest pipeline settings to copy from the visible index to its replacement. A pipeline that a user
/// adds to an existing index can force a reload, and must survive that reload.
async fn inherited_pipelines(
    cluster: &Cluster,
    state: &State,
    place: &Place,
    new_settings: &Json,
) -> Result<Object> {
    let old = state.index(visible(place).mark());
    let Some(Index { name, .. }) = old.filter(|index| !index.has_checksums) else {
        return Ok(Object::new());
    };
    let found = cluster.index_settings(name).await?;
    let mut settings = object(&found["settings"]["index"]);
    settings.retain(|key, id| {
        PIPELINE_KEYS.contains(&key.as_str()) && *id != "_none" && new_settings[key].is_null()
    });
    Ok(settings)
}

/// Returns the new index's name, its definition, and the templates' aliases that must still be added.
async fn create_from_templates(
    cluster: &Cluster,
    state: &mut State,
    alias: &str,
) -> Result<(String, Json, Object)> {
    let serial = state.next_version();
    let mut name = cluster.names.index(alias, serial);
    let (definition, template_aliases) = match cluster.create_for_alias(alias, &name).await {
        Err(error) if error.to_string().contains("creates data streams only") => {
            name = cluster.names.alternative_index(alias, serial);
            cluster.create_for_alias(alias, &name).await?
        }
        outcome => outcome?,
    };
    Ok((name, definition, template_aliases))
}

/// Whether a new index would differ from this one. It finds out by creating an index, because reading templates needs a
/// cluster privilege.
pub(crate) async fn has_outdated_template(
    cluster: &Cluster,
    state: &mut State,
    index: &Index,
) -> Result<bool> {
    let (name, definition, _) = create_from_templates(cluster, state, &index.alias).await?;
    cluster.delete(&name).await?;
    Ok(template_digest(&definition) != index.template_digest)
}

/// Gives the table a new, empty index. Only the fields that no template maps get the sink's mappings.
pub(crate) async fn create(cluster: &Cluster, state: &mut State, place: &Place) -> Result<()> {
    require_unblocked(cluster, state, place).await?;

    let alias = alias_of(&place.definition);
    let (name, definition, mut template_aliases) = create_from_templates(cluster, state, alias).await?;
    // Remove the aliases that templates added, so that searches do not see the index while it is incomplete.
    let early_aliases = object(&definition["aliases"]);
    let removals = early_aliases.keys().map(|alias| remove_alias(&name, alias));
    cluster.change_aliases(removals.collect()).await?;
    template_aliases.extend(early_aliases);
    // Remove `is_write_index`, because an alias can have only one write index, and keeping the flag would prevent
    // creating the template's next index.
    for definition in template_aliases.values_mut().filter_map(Json::as_object_mut) {
        definition.remove("is_write_index");
    }

    let mappings = &definition["mappings"];
    let settings = &definition["settings"]["index"];
    let is_reload =
        state.index(visible(place).mark()).is_some() || !cluster.replaceable(alias).await?.is_empty();
    let is_private = place.definition.is_hidden;
    let is_hidden = is_reload && !is_private && settings["hidden"] != "true";
    let pipelines = inherited_pipelines(cluster, state, place, settings).await?;
    let index = Index {
        name: name.clone(),
        alias: alias.to_owned(),
        identity: state.identify(&definition),
        is_hidden,
        is_private,
        stores_vectors: true,
        template_fields: template_fields(mappings, &place.definition),
        template_aliases,
        replaces: None,
        has_checksums: has_ingest_pipeline(settings) || !pipelines.is_empty(),
        template_digest: template_digest(&definition),
        joined_indexes: embedding::joined_indexes(state, &place.definition),
    };
    state.set_index(place.mark(), Some(index));
    if !stores_source(&mappings["_source"], settings) || mappings["_routing"]["required"] == true {
        let reason = format!(
            "an index template for \"{alias}\" requires routing, or does not store the original `_source`"
        );
        return Err(rejected(place, reason, "remove that from the template"));
    }
    if index_of(state, place)?.has_checksums && place.definition.is_joined() {
        let reason =
            format!("its index has an ingest pipeline, but `{EMBED}` must read documents back unchanged");
        return Err(rejected(
            place,
            reason,
            "remove the pipeline from the index and its template",
        ));
    }
    let embedded = place
        .definition
        .embeddings
        .iter()
        .map(|field| 1 + field.columns.len());
    let mut changes = raised_field_limit(place.definition.columns.len() + embedded.sum::<usize>(), settings);
    changes.extend(pipelines);
    if is_hidden || is_private {
        changes.insert("index.hidden".to_owned(), true.into());
    }
    if !changes.is_empty() {
        cluster.update(&name, "/_settings", changes.into()).await?;
    }
    let shape = shape_of(state, place)?;
    Ok(map_fields(cluster, &shape, None).await?)
}

/// Adds the mappings of new fields. Falls back to `long` where `unsigned_long` is unknown: in Elasticsearch's OSS
/// build, and before OpenSearch 2.8.
async fn map_fields(cluster: &Cluster, new: &Shape, old: Option<&Shape>) -> Result<(), ConnectorError> {
    let update = |unsigned_type| cluster.update(&new.index, "/_mapping", new.mapping(old, unsigned_type));
    match update(UNSIGNED_LONG).await {
        Err(error) if error.to_string().contains("type [unsigned_long] declared") => update("long").await,
        outcome => outcome,
    }
}

/// Adds fields in place. Any other change of the documents needs a new index, because mappings cannot be removed.
pub(crate) async fn alter(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    Alteration { place, definition }: &Alteration,
) -> Result<()> {
    require_intact(cluster, state, place).await?;
    let altered = Place {
        definition: Arc::clone(definition),
        ..*place
    };
    let old = shape_of(state, place)?;
    let new = shape_of(state, &altered)?;

    if new.keeps_documents_of(&old) {
        match map_fields(cluster, &new, Some(&old)).await {
            // Fall back to a rewrite: the field is already mapped differently, or the index has too many fields.
            Err(error) if !is_transient(&error) => {}
            outcome => return Ok(outcome?),
        }
    }

    let mut scroll = Scroll::new(cluster.admin.clone(), &old.index);
    let outcome = rewrite(cluster, state, writer, &mut scroll, &old, &altered).await;
    scroll.close().await;
    outcome
}

pub(crate) async fn rename(cluster: &Cluster, state: &mut State, place: &Place, alias: &str) -> Result<()> {
    match state.index(place.mark()).cloned() {
        Some(index) => make_visible(cluster, state, place, index, alias).await,
        None => Ok(()),
    }
}

pub(crate) async fn publish(
    cluster: &Cluster,
    state: &mut State,
    Publication { staging, source, .. }: &Publication,
) -> Result<()> {
    require_intact(cluster, state, staging).await.for_table(staging)?;
    let mut index = index_of(state, staging)?.clone();
    let place = visible(staging);
    index.replaces = find_replaced(cluster, &place, source).await.for_table(&place)?;
    state.set_index(staging.mark(), None);
    make_visible(cluster, state, &place, index, alias_of(&place.definition))
        .await
        .for_table(&place)
}

/// Returns the identity of the index that has the table's name, if the replaced sink copied `source` to it.
async fn find_replaced(cluster: &Cluster, place: &Place, source: &Name) -> Result<Option<String>> {
    let name = alias_of(&place.definition);
    if cluster.replaceable(name).await?.get(name) != Some(source) {
        return Ok(None);
    }
    let found = cluster.index_settings(name).await?;
    match write_block(name, &found) {
        Some(problem) => Err(place.fault(FaultKind::Locked, problem).into()),
        None => Ok(Some(identity(&found))),
    }
}

pub(crate) async fn drop_index(cluster: &Cluster, state: &mut State, place: &Place) -> Result<()> {
    require_unblocked(cluster, state, place).await?;
    state.set_index(place.mark(), None);
    Ok(())
}

pub(crate) async fn set_aside(cluster: &Cluster, state: &mut State, place: &Place) -> Result<()> {
    let alias = format!("{}_dropped_{}", stem(alias_of(&place.definition)), place.number);
    rename(cluster, state, place, &alias).await?;
    state.set_aside(place.number);
    Ok(())
}

async fn rewrite(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    scroll: &mut Scroll,
    old: &Shape,
    altered: &Place,
) -> Result<()> {
    require_readable(cluster, state, &old.place).await?;
    let mut hits = scroll.next_page().await?;
    if scroll.total() > MAX_REWRITTEN_DOCUMENTS {
        return Err(diverged(altered, "a schema change affects all documents of a large index").into());
    }

    create(cluster, state, altered).await?;
    let new = shape_of(state, altered)?;
    let origins: Vec<_> = altered
        .definition
        .columns
        .iter()
        .map(|column| (old.position(column.id), column.fill.as_deref()))
        .collect();
    let kept: Vec<_> = origins.iter().filter_map(|(at, _)| *at).collect();

    let mut done = 0;
    while !hits.is_empty() {
        writer.report_progress(altered, done, scroll.total());
        done += hits.len();
        for hit in hits {
            let stored = old.read(hit.source.as_deref(), &kept)?;
            let stored: Vec<_> = Cells::new(&stored).collect();
            let row = cells::encode(
                origins
                    .iter()
                    .map(|(at, fill)| at.map_or(Cell::from(*fill), |at| stored[at])),
            );
            writer.put(state, &new, &row).await?;
        }
        hits = scroll.next_page().await?;
    }
    Ok(())
}

/// Makes `index` the table's visible index at the next commit. Name conflicts and blocks are checked now, because a
/// failure to move the alias after the commit would stop all tables.
async fn make_visible(
    cluster: &Cluster,
    state: &mut State,
    place: &Place,
    index: Index,
    alias: &str,
) -> Result<()> {
    // Skip the check for names that never become an alias: that of a private index, and the temporary name, starting
    // with `_`, of tables that swap names.
    let holders = if index.is_private || alias.starts_with('_') {
        Object::new()
    } else {
        cluster.settings(alias).await?
    };

    let will_release = |holder: &str| match state.owner(holder) {
        Some((number, index)) => number == place.number || index.alias == alias,
        None => state.is_unused(holder) || index.replaces == Some(identity(&holders[holder])),
    };
    if let Some(holder) = holders.keys().find(|holder| !will_release(holder)) {
        let reason =
            format!("the target already has an index or alias \"{alias}\", which this copy did not create");
        return Err(rejected(place, reason, free_name_advice(holder, alias)));
    }

    require_unblocked(cluster, state, place).await?;
    state.set_index(
        place.mark(),
        Some(Index {
            alias: alias.to_owned(),
            ..index
        }),
    );
    Ok(())
}

/// Fails if the table's visible index is closed or read-only, because the sink must not replace such an index.
pub(crate) async fn require_unblocked(cluster: &Cluster, state: &State, place: &Place) -> Result<()> {
    let Some(Index { name, .. }) = state.index(place.mark()).filter(|_| place.role == Role::Visible) else {
        return Ok(());
    };
    let found = cluster.index_settings(name).await?;
    write_block(name, &found).map_or(Ok(()), |problem| {
        Err(place.fault(FaultKind::Locked, problem).into())
    })
}

/// Returns a problem if the settings in `found` show that the index is closed or read-only.
pub(crate) fn write_block(name: &str, found: &Json) -> Option<Problem> {
    let settings = &found["settings"]["index"];
    let path = encoded(name);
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

/// Returns the type of each mapped field. The columns of an embedded field are listed as `FIELD.COLUMN`.
fn template_fields(mappings: &Json, table: &Table) -> BTreeMap<String, String> {
    let mut fields = object(&mappings["properties"]);
    for parent in table.embeddings.iter().map(|embedding| &embedding.field) {
        let columns = object(&mappings["properties"][parent]["properties"]).into_iter();
        fields.extend(columns.map(|(name, mapping)| (format!("{parent}.{name}"), mapping)));
    }
    let field_type =
        |(name, mapping): (String, Json)| (name, mapping["type"].as_str().unwrap_or("object").to_owned());
    fields.into_iter().map(field_type).collect()
}

/// Hashes the parts of a new index's definition that decide which documents it accepts.
pub(crate) fn template_digest(definition: &Json) -> String {
    let keys = ["analysis", "mapping"].into_iter().chain(PIPELINE_KEYS);
    let settings: Vec<_> = keys.map(|key| &definition["settings"]["index"][key]).collect();
    let digest = Sha256::digest(json!([definition["mappings"], settings]).to_string());
    hex::encode(&digest[..8])
}

fn visible(place: &Place) -> Place {
    Place {
        role: Role::Visible,
        ..place.clone()
    }
}

/// Tells the user how to free `name`, which is the name or an alias of the index `holder`.
pub(crate) fn free_name_advice(holder: &str, name: &str) -> String {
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
