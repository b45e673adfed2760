//! Replays dead letters. A worker selects them, this node looks up which have been replayed, a worker sends the others,
//! and this node marks them. Marking comes last, so a crash can repeat a record but never skip one.

use http::StatusCode;
use towpath_state::{Change, DeadLetterQueue, Difference, KeyChange, MarkReplayed, ReplayMarks};
use towpath_types::release::NUMBER;
use towpath_types::{Chain, ConnectorName};
use towpath_wire::dead_letters::position;
use towpath_wire::v1;
use towpath_wire::v1::records_question::Wanted;
use towpath_wire::v1::worker_answer::Answer;

use super::asking::error_from_answer;
use super::{App, REQUEST_DEADLINE, unexpected};
use crate::error::ApiError;
use crate::sessions::AskError;
use crate::upgrade;

impl App {
    pub(crate) async fn replay(&self, request: v1::ReplayRequest) -> Result<v1::Replayed, ApiError> {
        self.permit.note_difference(|| audited_request(&request));
        check_options(&request).map_err(|message| refused(StatusCode::BAD_REQUEST, message.to_owned()))?;

        let awaited = upgrade::finish(&*self.node.store, &self.node.directory).await?;
        if !awaited.is_empty() {
            return self.replay_during_upgrade(request, &awaited).await;
        }

        // Concurrent replays would both find a dead letter unmarked, and a client that disconnects must not prevent the
        // marking.
        let name = request.connector.clone();
        self.in_turn(&name, |app| async move { app.replay_and_mark(request).await })
            .await
    }

    /// Replays named dead letters without marking them, because nodes of the previous release cannot store marks.
    async fn replay_during_upgrade(
        &self,
        request: v1::ReplayRequest,
        awaited: &[String],
    ) -> Result<v1::Replayed, ApiError> {
        if request.is_bulk() {
            let message = format!(
                "a bulk replay needs release {NUMBER} on every node and worker: first upgrade {}",
                awaited.join(", ")
            );
            return Err(refused(StatusCode::BAD_REQUEST, message));
        }
        match self.ask_once(Wanted::Replay(request)).await? {
            Answer::Replayed(replayed) => Ok(replayed),
            other => Err(error_from_answer(other)),
        }
    }

    async fn replay_and_mark(&self, request: v1::ReplayRequest) -> Result<v1::Replayed, ApiError> {
        let connector = ConnectorName::new(&request.connector)
            .map_err(|_| ApiError::ConnectorNotFound(request.connector.clone()))?;
        let selection = match self.read_records(Wanted::Select(request.clone())).await? {
            Answer::LettersSelected(selection) => selection,
            other => return Err(error_from_answer(other)),
        };
        if request.is_bulk() {
            self.permit
                .note_difference(|| audited([("letters", selection.letters.join(" "))]));
        }

        let queue = DeadLetterQueue {
            topic: selection.topic,
            topic_id: selection.topic_id,
        };
        let skipped = if request.again || request.is_edit() {
            Vec::new()
        } else {
            let marks = self.read(|state| state.replay_marks(connector.as_str(), &queue));
            marked_letters(&*marks.await?, &selection.letters)
        };
        let batch = v1::ReplayBatch {
            request: Some(request),
            letters: selection.letters,
            replayed: skipped,
        };
        let outcome = self.send_batch(batch).await?;

        let replayed = outcome.replayed.unwrap_or_default();
        self.mark(MarkReplayed {
            connector,
            queue,
            letters: delivered_letters(&replayed),
            first_offsets: selection.first_offsets.into_iter().collect(),
        })
        .await?;

        match outcome.failure {
            Some(failure) => Err(refused(StatusCode::INTERNAL_SERVER_ERROR, failure)),
            None => Ok(v1::Replayed {
                cursor: selection.cursor,
                remaining: selection.remaining,
                ..replayed
            }),
        }
    }

    async fn send_batch(&self, batch: v1::ReplayBatch) -> Result<v1::BatchReplayed, ApiError> {
        let is_bulk = batch.request.as_ref().is_some_and(v1::ReplayRequest::is_bulk);
        if is_bulk && batch.replayed.len() == batch.letters.len() {
            let skipped = batch
                .replayed
                .into_iter()
                .map(v1::SkippedLetter::already_replayed);
            let replayed = v1::Replayed {
                skipped: skipped.collect(),
                ..v1::Replayed::default()
            };
            return Ok(v1::BatchReplayed {
                replayed: Some(replayed),
                failure: None,
            });
        }

        match self.ask_once(Wanted::Batch(batch)).await? {
            Answer::BatchReplayed(outcome) => Ok(outcome),
            other => Err(error_from_answer(other)),
        }
    }

    async fn mark(&self, mark: MarkReplayed) -> Result<(), ApiError> {
        let count = mark.letters.len();
        if count == 0 {
            return Ok(());
        }

        let outcome = self.propose(Change::MarkReplayed(mark)).await;
        // The error must not be one that clients retry.
        outcome.and_then(|outcome| outcome.map(drop).map_err(unexpected)).map_err(|error| {
            let message = format!(
                "{count} dead letters were sent, but may not be marked as replayed: {}; list them before you replay \
                 them again",
                Chain(&error)
            );
            refused(StatusCode::INTERNAL_SERVER_ERROR, message)
        })
    }

    /// Asks one worker. Never retries, because a second attempt could write duplicates.
    async fn ask_once(&self, wanted: Wanted) -> Result<Answer, ApiError> {
        let (question, owner) = self.records_question(wanted).await?;
        let workers = self.owner_first(owner.as_ref()).await?;
        let worker = workers.first().ok_or(ApiError::NoWorker)?;

        let tenant = self.rules_for(&question);
        match worker.ask_for(tenant, question, REQUEST_DEADLINE).await {
            Ok(answer) => Ok(answer),
            Err(AskError::Busy) => Err(ApiError::WorkerGone),
            Err(error @ (AskError::Gone | AskError::TimedOut)) => Err(refused(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!(
                    "{error}, so the dead letters may have been sent without being marked: check the topic before you \
                     try again"
                ),
            )),
        }
    }
}

pub(super) fn marked_letters(marks: &ReplayMarks, letters: &[String]) -> Vec<String> {
    let is_marked = |id: &&String| position(id).is_some_and(|letter| marks.contains(letter));
    letters.iter().filter(is_marked).cloned().collect()
}

/// Returns the dead letters whose records this replay has found or put in their topics.
fn delivered_letters(replayed: &v1::Replayed) -> Vec<(i32, i64)> {
    let sent = replayed.sent.iter().map(|sent| &sent.letter);
    let duplicates = replayed
        .skipped
        .iter()
        .filter(|skipped| skipped.code == v1::SkippedLetter::DUPLICATE);
    let ids = sent.chain(duplicates.map(|skipped| &skipped.letter));
    ids.filter_map(|id| position(id)).collect()
}

fn check_options(request: &v1::ReplayRequest) -> Result<(), &'static str> {
    let selectors = [
        !request.letters.is_empty(),
        request.all,
        !request.cause.is_empty(),
    ];
    if selectors.into_iter().filter(|is_set| *is_set).count() != 1 {
        return Err("select the dead letters with exactly one of `letters`, `all` and `cause`");
    }
    if request.is_edit() && request.letters.len() != 1 {
        return Err("a new key or value applies to one dead letter: replay them one at a time");
    }
    let is_paged = !request.cursor.is_empty() || request.before.is_some() || request.limit.is_some();
    if is_paged && !request.is_bulk() {
        return Err("`cursor`, `before` and `limit` apply only to `all` and `cause`: remove them");
    }
    Ok(())
}

fn refused(status: StatusCode, message: String) -> ApiError {
    ApiError::Refused { status, message }
}

/// Describes a replay for the audit log: the selection and which parts were edited, but never the contents.
fn audited_request(request: &v1::ReplayRequest) -> Difference {
    let edited = |part: &Option<v1::Replacement>| part.as_ref().map_or("", |_| "[mended]").to_owned();
    let flag = |is_set| if is_set { "true" } else { "" }.to_owned();
    audited([
        ("letters", request.letters.join(" ")),
        ("key", edited(&request.key)),
        ("value", edited(&request.value)),
        ("all", flag(request.all)),
        ("cause", request.cause.clone()),
        ("again", flag(request.again)),
    ])
}

/// Returns an audit entry with those of the values that are not empty.
fn audited<const N: usize>(values: [(&str, String); N]) -> Difference {
    /// Large enough for the IDs of as many dead letters as a worker accepts in one request.
    const MAX_CHARS: usize = 32_000;
    let given = values.into_iter().filter(|(_, value)| !value.is_empty());
    let changes = given.map(|(key, value)| KeyChange {
        key: key.to_owned(),
        before: None,
        after: Some(value.chars().take(MAX_CHARS).collect()),
    });
    Difference {
        changes: changes.collect(),
        ..Difference::default()
    }
}
