//! Requests for records, dead letters and offsets by timestamp. REST and gRPC use the same message types.

use async_trait::async_trait;
use serde::de::DeserializeOwned;
use serde_json::json;
use towpath_wire::v1;
use towpath_wire::v1::records_client::RecordsClient;

use super::grpc::{Grpc, MAX_ANSWER_BYTES};
use super::monitoring::map_unsupported;
use super::rest::{Rest, connector_path};
use super::traced::TracedChannel;
use super::{ApiError, Offsets};

const WHAT: &str = "access to a connector's records";

/// The part of [`super::Cluster`] that `records.proto` describes.
#[async_trait(?Send)]
pub(crate) trait Records {
    async fn tap(&self, request: v1::TapRequest) -> Result<v1::TappedRecords, ApiError>;
    async fn dead_letters(&self, request: v1::ListDeadLettersRequest) -> Result<v1::DeadLetters, ApiError>;
    async fn dead_letter(&self, request: v1::GetDeadLetterRequest) -> Result<v1::DeadLetter, ApiError>;
    async fn replay(&self, request: v1::ReplayRequest) -> Result<v1::Replayed, ApiError>;
    async fn find_offsets(&self, request: v1::FindOffsetsRequest) -> Result<Offsets, ApiError>;
}

#[async_trait(?Send)]
impl Records for Rest {
    async fn tap(&self, request: v1::TapRequest) -> Result<v1::TappedRecords, ApiError> {
        let query = [
            ("topic", Some(request.topic)),
            ("limit", text(request.limit)),
            ("after", Some(request.after)),
        ];
        self.query(connector_path(&request.connector, "/records"), &query)
            .await
    }

    async fn dead_letters(&self, request: v1::ListDeadLettersRequest) -> Result<v1::DeadLetters, ApiError> {
        let query = [("limit", text(request.limit)), ("before", text(request.before))];
        self.query(connector_path(&request.connector, "/dead-letters"), &query)
            .await
    }

    async fn dead_letter(&self, request: v1::GetDeadLetterRequest) -> Result<v1::DeadLetter, ApiError> {
        let query = [("id", Some(request.letter))];
        self.query(connector_path(&request.connector, "/dead-letters/letter"), &query)
            .await
    }

    async fn replay(&self, request: v1::ReplayRequest) -> Result<v1::Replayed, ApiError> {
        let path = connector_path(&request.connector, "/dead-letters/replay");
        self.post(&path, &json!(request))
            .await
            .map_err(|error| self.map_unsupported(error, WHAT))
    }

    async fn find_offsets(&self, request: v1::FindOffsetsRequest) -> Result<Offsets, ApiError> {
        let query = [("time_ms", Some(request.time_ms.to_string()))];
        self.query(connector_path(&request.connector, "/offsets/at"), &query)
            .await
    }
}

impl Rest {
    async fn query<T: DeserializeOwned>(
        &self,
        path: String,
        pairs: &[(&str, Option<String>)],
    ) -> Result<T, ApiError> {
        let given = pairs
            .iter()
            .filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(given)
            .finish();
        self.get(&format!("{path}?{query}"))
            .await
            .map_err(|error| self.map_unsupported(error, WHAT))
    }
}

fn text(number: Option<impl ToString>) -> Option<String> {
    Some(number?.to_string())
}

#[async_trait(?Send)]
impl Records for Grpc {
    async fn tap(&self, request: v1::TapRequest) -> Result<v1::TappedRecords, ApiError> {
        let answer = self.ask(request, async |r| self.records().tap(r).await);
        answer.await.map_err(|error| map_unsupported(error, WHAT))
    }

    async fn dead_letters(&self, request: v1::ListDeadLettersRequest) -> Result<v1::DeadLetters, ApiError> {
        let answer = self.ask(request, async |r| self.records().list_dead_letters(r).await);
        answer.await.map_err(|error| map_unsupported(error, WHAT))
    }

    async fn dead_letter(&self, request: v1::GetDeadLetterRequest) -> Result<v1::DeadLetter, ApiError> {
        let answer = self.ask(request, async |r| self.records().get_dead_letter(r).await);
        answer.await.map_err(|error| map_unsupported(error, WHAT))
    }

    async fn replay(&self, request: v1::ReplayRequest) -> Result<v1::Replayed, ApiError> {
        let answer = self.ask(request, async |r| self.records().replay(r).await);
        answer.await.map_err(|error| map_unsupported(error, WHAT))
    }

    async fn find_offsets(&self, request: v1::FindOffsetsRequest) -> Result<Offsets, ApiError> {
        let answer = self.ask(request, async |r| self.records().find_offsets(r).await);
        answer
            .await
            .map_err(|error| map_unsupported(error, WHAT))?
            .try_into()
            .map_err(|error| self.unexpected_response(&error))
    }
}

impl Grpc {
    fn records(&self) -> RecordsClient<TracedChannel> {
        RecordsClient::new(self.channel()).max_decoding_message_size(MAX_ANSWER_BYTES)
    }
}
