//! Compares a root's documents with the joined tables' indexes for `kcctl verify`, without writing.

use serde_json::json;
use towpath_connect::{ConnectorError, Result};
use towpath_copy::cells::Cells;
use towpath_copy::sink::{Place, Role, TableCopy, TargetError};
use towpath_copy::verify::OutdatedDocument;
use towpath_search_client::scroll::Scroll;

use super::joins::Joiner;
use super::read_rows;
use crate::cluster::Cluster;
use crate::documents::Shape;
use crate::state::State;

/// A scan of one root's documents.
pub(crate) struct Audit {
    state: State,
    shape: Shape,
    pub(crate) scroll: Scroll,
}

impl Audit {
    /// Returns `None` if the root has no visible index.
    pub(crate) fn new(
        cluster: &Cluster,
        state: State,
        root: &TableCopy,
        ids: Option<&[String]>,
    ) -> Option<Self> {
        let place = Place {
            number: root.progress.number,
            role: Role::Visible,
            definition: root.visible.clone()?,
        };
        let shape = Shape::new(&place, state.index(place.mark())?);
        let query = ids.map_or(
            json!({ "match_all": {} }),
            |ids| json!({ "ids": { "values": ids } }),
        );
        let scroll = Scroll::new(cluster.admin.clone(), &shape.index)
            .matching(query)
            .with_versions();
        Some(Self { state, shape, scroll })
    }

    /// Adds the next page's outdated documents to `outdated`, and returns the size of the page.
    pub(crate) async fn check_page(
        &mut self,
        cluster: &Cluster,
        outdated: &mut Vec<OutdatedDocument>,
    ) -> Result<usize> {
        let shape = &self.shape;
        let hits = self.scroll.next_page().await?;
        let rows = read_rows(shape, &hits)?;
        let mut joiner = Joiner::new(&cluster.admin, shape, &rows);

        for (hit, row) in hits.into_iter().zip(&rows) {
            let embedded = joiner.next(&self.state).await.map_err(|error| match error {
                TargetError::Target(error) => error,
                TargetError::Fenced | TargetError::Table(_) => ConnectorError::external(error.to_string()),
            })?;

            let fields = embedded.differences(&shape.embedded, hit.source.as_deref());
            if !fields.is_empty() {
                let key = shape.positions(&shape.place.definition.key);
                let key = key
                    .filter_map(|at| Some(Cells::new(row).nth(at)?.value()?.to_vec()))
                    .collect();
                outdated.push(OutdatedDocument {
                    id: hit.id,
                    version: hit.version,
                    key,
                    fields,
                });
            }
        }
        Ok(rows.len())
    }
}
