//! Access to records and dead letters (DLQ). Only workers can read them; this node relays them, and adds which dead
//! letters have been replayed.

use http::StatusCode;
use towpath_state::{DeadLetterQueue, Difference, KeyChange};
use towpath_types::{UnitId, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::records_question::Wanted;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use super::asking::error_from_answer;
use super::replay::marked_letters;
use crate::clock::now_ms;
use crate::error::ApiError;

/// Size limit for a request, which shares the worker's session stream with its assignments.
const MAX_QUESTION_BYTES: usize = 2 << 20;
/// How far a client's clock may be ahead.
const CLOCK_SKEW_MS: i64 = 5_000;

impl App {
    pub(crate) async fn tap(&self, request: v1::TapRequest) -> Result<v1::TappedRecords, ApiError> {
        match self.read_records(Wanted::Tap(request)).await? {
            Answer::Tapped(records) => Ok(records),
            other => Err(error_from_answer(other)),
        }
    }

    pub(crate) async fn dead_letters(
        &self,
        request: v1::ListDeadLettersRequest,
    ) -> Result<v1::DeadLetters, ApiError> {
        let connector = request.connector.clone();
        let mut listed = match self.read_records(Wanted::List(request)).await? {
            Answer::DeadLetters(listed) => listed,
            other => return Err(error_from_answer(other)),
        };

        let queue = DeadLetterQueue {
            topic: listed.topic.clone(),
            topic_id: listed.topic_id.clone(),
        };
        let marks = self.read(|state| state.replay_marks(&connector, &queue)).await?;
        for cause in &mut listed.causes {
            cause.replayed = marked_letters(&marks, &cause.letters);
        }
        Ok(listed)
    }

    pub(crate) async fn dead_letter(
        &self,
        request: v1::GetDeadLetterRequest,
    ) -> Result<v1::DeadLetter, ApiError> {
        let connector = request.connector.clone();
        let mut letter = match self.read_records(Wanted::Letter(request)).await? {
            Answer::DeadLetter(letter) => letter,
            other => return Err(error_from_answer(other)),
        };

        if let Some(record) = &letter.record {
            let queue = DeadLetterQueue {
                topic: record.topic.clone(),
                topic_id: letter.topic_id.clone(),
            };
            let marks = self.read(|state| state.replay_marks(&connector, &queue)).await?;
            letter.is_replayed = marks.contains((record.partition, record.offset));
        }
        Ok(letter)
    }

    pub(crate) async fn find_offsets(
        &self,
        request: v1::FindOffsetsRequest,
    ) -> Result<v1::GetOffsetsResponse, ApiError> {
        if request.time_ms > now_ms().cast_signed() + CLOCK_SKEW_MS {
            return Err(ApiError::Refused {
                status: StatusCode::BAD_REQUEST,
                message:
                    "the time is in the future, so every record would be skipped: check its date and zone"
                        .to_owned(),
            });
        }
        match self.read_records(Wanted::Offsets(request)).await? {
            Answer::Offsets(v1::OffsetsAnswer { offsets }) => Ok(v1::GetOffsetsResponse {
                offsets,
                ..Default::default()
            }),
            other => Err(error_from_answer(other)),
        }
    }

    pub(super) async fn read_records(&self, wanted: Wanted) -> Result<Answer, ApiError> {
        self.permit.note_difference(|| audited_read(&wanted));
        let (question, owner) = self.records_question(wanted).await?;
        self.ask_with_retries(|| self.owner_first(owner.as_ref()), &question)
            .await
    }

    /// Builds the request for a worker. Also returns the worker that runs the connector.
    pub(super) async fn records_question(
        &self,
        wanted: Wanted,
    ) -> Result<(Request, Option<WorkerId>), ApiError> {
        if wanted.encoded_len() > MAX_QUESTION_BYTES {
            return Err(ApiError::Refused {
                status: StatusCode::PAYLOAD_TOO_LARGE,
                message: format!("the request is too large: the limit is {MAX_QUESTION_BYTES} bytes"),
            });
        }

        let name = match &wanted {
            Wanted::Tap(request) => request.connector.clone(),
            Wanted::List(request) => request.connector.clone(),
            Wanted::Letter(request) => request.connector.clone(),
            Wanted::Offsets(request) => request.connector.clone(),
            Wanted::Replay(request) | Wanted::Select(request) => request.connector.clone(),
            Wanted::Batch(batch) => batch
                .request
                .iter()
                .map(|request| request.connector.as_str())
                .collect(),
        };

        let found = self.read(|state| {
            let info = state.connector_info(&name)?;
            let question = Request::Records(v1::RecordsQuestion {
                connector: name.clone(),
                config: Some(info.config.as_ref().into()),
                kind: v1::ConnectorKind::from(info.kind).into(),
                used_topics: state.topics(&name).into_iter().flatten().cloned().collect(),
                wanted: Some(wanted),
            });
            Some((
                question,
                state.owner_of(&UnitId::Connector(info.name.clone())).cloned(),
            ))
        });
        found.await?.ok_or(ApiError::ConnectorNotFound(name))
    }
}

/// Describes a read for the audit log: what was asked for, but never the records.
fn audited_read(wanted: &Wanted) -> Difference {
    /// The length limit, which fits any topic name.
    const MAX_CHARS: usize = 249;
    let (key, value) = match wanted {
        Wanted::Tap(request) if request.topic.is_empty() => ("tap", "*"),
        Wanted::Tap(request) => ("tap", request.topic.as_str()),
        Wanted::List(_) => ("letters", "*"),
        Wanted::Letter(request) => ("letters", request.letter.as_str()),
        Wanted::Offsets(_) | Wanted::Replay(_) | Wanted::Select(_) | Wanted::Batch(_) => {
            return Difference::default();
        }
    };
    Difference {
        changes: vec![KeyChange {
            key: key.to_owned(),
            before: None,
            after: Some(value.chars().take(MAX_CHARS).collect()),
        }],
        ..Difference::default()
    }
}
