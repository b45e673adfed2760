//! Handles requests about a verification that runs on this worker, and the requests that any verification sends to this
//! worker's tasks.

use std::sync::Arc;
use std::time::Duration;

use towpath_config::tenant::Tenant;
use towpath_connect::error::Chain;
use towpath_connect::verify::Repair;
use towpath_types::ConnectorName;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, error};
use crate::verifications::Tenants;

impl Answering {
    pub(super) fn verify(&self, question: v1::VerifyQuestion, sink: Option<Arc<Tenant>>) -> Answer {
        let source = self.environment.tenant.clone();
        match self.verifications.answer(question, &Tenants { source, sink }) {
            Ok(answer) => Answer::Verified(answer),
            Err(cause) => error(cause.status(), Chain(&cause).to_string()),
        }
    }

    pub(super) fn request_commit(&self, question: v1::RequestCommit) -> Answer {
        if let Ok(name) = ConnectorName::new(question.connector) {
            self.environment.requests.request_commit(&name);
        }
        Answer::TaskNotified(v1::TaskNotified {})
    }

    pub(super) async fn repair_rows(&self, question: v1::RepairRows, deadline: Duration) -> Answer {
        let Ok(name) = ConnectorName::new(question.connector) else {
            return error(404, "the source task is not running on this worker".to_owned());
        };
        let repair = Repair {
            table: question.table,
            keys: question.keys.into_iter().map(|key| key.columns).collect(),
            deletes: question.deletes,
        };
        match tokio::time::timeout(deadline, self.environment.requests.repair(&name, repair)).await {
            Ok(Ok(())) => Answer::TaskNotified(v1::TaskNotified {}),
            Ok(Err(cause)) => error(409, Chain(&cause).to_string()),
            Err(_elapsed) => error(
                503,
                "the source task did not take the repair in time; check whether it is waiting for Kafka"
                    .to_owned(),
            ),
        }
    }
}
