//! Handles requests for a preview of transforms. Each runs on its own thread, so it never blocks a task.

use std::sync::Arc;

use serde_json::Value;
use towpath_config::secrets::SecretScope;
use towpath_connect::error::Chain;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, MAX_READERS, error};
use crate::dry_run::preview;
use crate::session::config_map;

impl Answering {
    pub(super) async fn preview(&self, question: v1::PreviewTransforms) -> Answer {
        let Ok(records) = serde_json::from_str::<Vec<Value>>(&question.records_json) else {
            return error(400, "`records` must be a JSON array".to_owned());
        };
        let Ok(slot) = Arc::clone(&self.readers).try_acquire_owned() else {
            let message =
                format!("the worker is already handling {MAX_READERS} previews and taps: try again");
            return error(503, message);
        };

        let config = config_map(question.config.unwrap_or_default());
        let catalog = self.environment.plugins.set.clone();
        let tenant = self.environment.tenant.clone();
        let previewed = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            let scope = SecretScope::request().with_tenant(tenant.as_ref());
            scope.enter(|| preview::run(&config, &records, &catalog, tenant.as_deref()))
        });

        match previewed.await {
            Ok(Ok(preview)) => Answer::TransformsPreviewed(v1::TransformsPreviewed {
                preview_json: serde_json::to_string(&preview).expect("a preview has a JSON form"),
            }),
            Ok(Err(cause)) => error(400, Chain(&cause).to_string()),
            Err(_panicked) => error(500, "the preview failed: see the worker's log".to_owned()),
        }
    }
}
