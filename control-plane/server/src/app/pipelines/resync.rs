//! Makes a pipeline load tables again. In the default format that is a reload, which also removes extra rows.

use http::StatusCode;
use towpath_pipelines::members::Members;
use towpath_rest::backfill::BackfillRequest;
use towpath_wire::v1;

use crate::app::App;
use crate::app::backfill::Signal;
use crate::clock::now_ms;
use crate::error::ApiError;
use crate::guard::Role;

impl App {
    pub(crate) async fn resync_pipeline(
        &self,
        request: &v1::ResyncPipelineRequest,
    ) -> Result<v1::ResyncResponse, ApiError> {
        let members = self.pipeline_members(&request.name, Role::Editor).await?;
        let tables = self
            .read(|state| self.qualify_tables(state, &members.source, &request.tables))
            .await?;

        if members.is_ordered {
            return self.resync(&members.source, tables).await;
        }

        self.require_reloads(&members).await?;
        let id = now_ms();
        let request = BackfillRequest {
            tables,
            condition: None,
            cancel: false,
        };
        let signal = Signal {
            request,
            resync_id: Some(id),
        };
        Ok(v1::ResyncResponse {
            id,
            target_state: self.signal(&members.source, signal).await?.to_string(),
            sinks: members.sinks,
        })
    }

    async fn require_reloads(&self, members: &Members) -> Result<(), ApiError> {
        let (_, source) = self.stored_connector(&members.source).await?;
        let auto_backfill = source.config.get("auto.backfill").unwrap_or_default();
        if auto_backfill.trim().eq_ignore_ascii_case("true") {
            return Ok(());
        }
        Err(ApiError::Refused {
            status: StatusCode::BAD_REQUEST,
            message: format!(
                "pipeline {} cannot resync: its source lacks `auto.backfill=true`; set that, or use `kcctl backfill`",
                members.name
            ),
        })
    }
}
