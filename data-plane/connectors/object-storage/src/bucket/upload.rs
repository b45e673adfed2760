//! Stores one object: in a single request if it is small, and otherwise in parts of equal size, one at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{
    Error, MultipartUpload, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutPayloadMut, TagSet,
};
use towpath_connect::{ConnectorError, Result};
use tracing::{debug, warn};

use super::transport::RequestError;
use super::{Bucket, Lookup};
use crate::metadata::Metadata;

/// The timeout for aborting a multipart upload. It is short, because the store has probably just failed.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Object {
    pub(crate) path: Path,
    pub(crate) offsets: Offsets,
    pub(crate) metadata: Metadata,
}

/// The offset range and number of the records in an object.
#[derive(Clone, Copy)]
pub(crate) struct Offsets {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) count: i64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    /// The object was stored by this upload, or by an earlier upload of the same content.
    Stored,
    NameTaken,
}

pub(crate) struct Upload<'a> {
    bucket: &'a Bucket,
    object: &'a Object,
    tags: Option<TagSet>,
    /// The error from a failed request, if the object tags may have caused it.
    tagging_error: Option<String>,
    part: PutPayloadMut,
    multipart: Option<Box<dyn MultipartUpload>>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(bucket: &'a Bucket, object: &'a Object, tags: Option<TagSet>) -> Self {
        Self {
            bucket,
            object,
            tags,
            tagging_error: None,
            part: PutPayloadMut::new(),
            multipart: None,
        }
    }

    pub(crate) async fn write(&mut self, bytes: Vec<u8>) -> Result<()> {
        let mut bytes = Bytes::from(bytes);
        while !bytes.is_empty() {
            match self.bucket.part_bytes - self.part.content_length() {
                0 => self.send_part().await?,
                room => self.part.push(bytes.split_to(room.min(bytes.len()))),
            }
        }
        Ok(())
    }

    /// Completes the upload, which makes the object visible.
    pub(crate) async fn finish(&mut self) -> Result<Outcome> {
        let outcome = if self.multipart.is_some() {
            self.complete().await?
        } else {
            self.put().await?
        };
        debug!(object = %self.object.path, ?outcome, "upload ended");
        if let Some(error) = &self.tagging_error {
            warn!(object = %self.object.path, error, "the store refused the tags; the object has none");
        }
        Ok(outcome)
    }

    /// Removes the parts of an upload that was not completed.
    pub(crate) async fn clean_up(&mut self) {
        self.part = PutPayloadMut::new();
        if let Some(mut multipart) = self.multipart.take()
            && !matches!(
                tokio::time::timeout(ABORT_TIMEOUT, multipart.abort()).await,
                Ok(Ok(()))
            )
        {
            warn!(object = %self.object.path, "the parts of an unfinished upload may remain in the bucket");
        }
    }

    /// Drops the tags if they are optional and may have caused the failure. Returns whether to upload again.
    pub(crate) fn retry_without_tags(&mut self) -> bool {
        self.bucket.ignores_tagging_errors && self.tagging_error.is_some() && self.tags.take().is_some()
    }

    async fn put(&mut self) -> Result<Outcome> {
        let payload = std::mem::take(&mut self.part).freeze();
        if self.object.metadata.stamp.is_some() {
            return self.create(payload).await;
        }

        // A conditional write saves the lookup in the ordinary case, in which the name is free.
        let lacks_conditions = &self.bucket.lacks_conditional_writes;
        let mut is_refused = false;
        if self.object.metadata.topic_id.is_some() && !lacks_conditions.load(Ordering::Relaxed) {
            match self.send(payload.clone(), PutMode::Create).await {
                Ok(()) => return Ok(Outcome::Stored),
                Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => {}
                Err(cause) if may_be_condition(&cause) => is_refused = true,
                Err(cause) => return Err(self.creation_failed(&cause)),
            }
        }
        if let Some(outcome) = self.check_existing().await? {
            return Ok(outcome);
        }

        let sent = self.send(payload, PutMode::Overwrite).await;
        sent.map_err(|cause| self.creation_failed(&cause))?;
        lacks_conditions.fetch_or(is_refused, Ordering::Relaxed);
        Ok(Outcome::Stored)
    }

    /// Stores the object unless its name is in use.
    async fn create(&mut self, payload: PutPayload) -> Result<Outcome> {
        match self.send(payload, PutMode::Create).await {
            Ok(()) => Ok(Outcome::Stored),
            Err(cause @ (Error::AlreadyExists { .. } | Error::Precondition { .. })) => {
                match self.bucket.look_up(&self.object.path).await? {
                    Lookup::Found(existing) => Ok(self.compare(&existing).unwrap_or(Outcome::NameTaken)),
                    Lookup::Forbidden => Ok(Outcome::NameTaken),
                    // No object exists, so the conflict was with a request in flight, possibly an earlier attempt of
                    // this upload.
                    Lookup::Missing => Err(self.bucket.error(&cause)),
                }
            }
            Err(cause) => Err(self.creation_failed(&cause)),
        }
    }

    async fn send(&mut self, payload: PutPayload, mode: PutMode) -> Result<(), Error> {
        let options = PutOptions {
            mode,
            tags: self.tags.clone().unwrap_or_default(),
            attributes: self.object.metadata.to_attributes(),
            ..PutOptions::default()
        };
        let sent = self
            .bucket
            .store
            .put_opts(&self.object.path, payload, options)
            .await;
        sent.map(drop)
    }

    async fn send_part(&mut self) -> Result<()> {
        let multipart = match self.multipart.take() {
            Some(multipart) => multipart,
            None => {
                let options = PutMultipartOptions {
                    tags: self.tags.clone().unwrap_or_default(),
                    attributes: self.object.metadata.to_attributes(),
                    ..PutMultipartOptions::default()
                };
                let created = self
                    .bucket
                    .store
                    .put_multipart_opts(&self.object.path, options)
                    .await;
                created.map_err(|cause| self.creation_failed(&cause))?
            }
        };
        let payload = std::mem::take(&mut self.part).freeze();
        let sent = self.multipart.insert(multipart).put_part(payload).await;
        sent.map_err(|cause| self.part_error(&cause))
    }

    async fn complete(&mut self) -> Result<Outcome> {
        self.send_part().await?;
        // `object_store` cannot complete a multipart upload conditionally, so check for an existing object just before.
        if let Some(outcome) = self.check_existing().await? {
            return Ok(outcome);
        }
        let completed = self.multipart.as_mut().expect("a part was sent").complete().await;
        completed.map_err(|cause| self.part_error(&cause))?;
        self.multipart = None;
        Ok(Outcome::Stored)
    }

    /// Returns the upload's outcome if the bucket has an object of this name that must not be replaced.
    async fn check_existing(&mut self) -> Result<Option<Outcome>> {
        let own = &self.object.metadata;
        if own.stamp.is_none() && own.topic_id.is_none() {
            return Ok(None);
        }
        Ok(match self.bucket.look_up(&self.object.path).await? {
            Lookup::Found(existing) => self.compare(&existing),
            Lookup::Missing | Lookup::Forbidden => None,
        })
    }

    /// Returns `None` if the existing object may be replaced.
    fn compare(&self, existing: &Metadata) -> Option<Outcome> {
        let own = &self.object.metadata;
        match (existing.stamp, own.stamp) {
            (Some(existing), Some(own)) if existing.content == own.content => Some(Outcome::Stored),
            (_, Some(_)) => Some(Outcome::NameTaken),
            (_, None) => existing
                .has_other_topic(own.topic_id.as_deref())
                .then_some(Outcome::NameTaken),
        }
    }

    /// Converts the error of a request that creates the object. Only these requests carry the tags.
    fn creation_failed(&mut self, cause: &Error) -> ConnectorError {
        let may_be_tags = matches!(cause, Error::PermissionDenied { .. })
            || matches!(RequestError::find(cause), Some(RequestError::Tagging(_)));
        if self.tags.is_some() && may_be_tags {
            self.tagging_error = Some(cause.to_string());
        }
        self.bucket.error(cause)
    }

    fn part_error(&self, cause: &Error) -> ConnectorError {
        match cause {
            // The multipart upload is missing, not the bucket, so a retry from the start can succeed.
            Error::NotFound { .. } => {
                ConnectorError::retriable(self.bucket.attempt()).with_source(cause.to_string())
            }
            _ => self.bucket.error(cause),
        }
    }
}

/// A store refuses a condition and tags with the same errors.
fn may_be_condition(cause: &Error) -> bool {
    matches!(
        RequestError::find(cause),
        Some(RequestError::Conditional(_) | RequestError::Tagging(_))
    )
}
