//! Backups of the cluster's state. Only Towpath has them, over gRPC.

use std::time::Duration;

use tonic::Streaming;
use towpath_wire::v1;
use towpath_wire::v1::members_client::MembersClient;

use super::ApiError;
use super::cluster::Cluster;

/// A backup file that is being streamed in parts.
pub(crate) struct Backup {
    parts: Streaming<v1::BackupPart>,
    url: String,
    /// The timeout for receiving each part.
    timeout: Duration,
    received: u64,
    announced: Saved,
}

/// The size of a complete backup, and the revision of the state in it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Saved {
    pub(crate) bytes: u64,
    pub(crate) revision: u64,
}

impl Cluster {
    /// Starts streaming a backup of the cluster state. The caller must read it to the end.
    pub(crate) async fn backup(&self) -> Result<Backup, ApiError> {
        let grpc = self.grpc("a backup").await?;
        let parts = grpc.ask(MembersClient::backup, v1::BackupRequest {}).await?;
        Ok(Backup {
            parts,
            url: grpc.url().to_owned(),
            timeout: grpc.timeout(),
            received: 0,
            announced: Saved::default(),
        })
    }
}

impl Backup {
    /// Returns the next part, or `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, ApiError> {
        let next = tokio::time::timeout(self.timeout, self.parts.message()).await;
        let next = next.map_err(|_| ApiError::TimedOut {
            url: self.url.clone(),
            after: self.timeout,
        })?;
        let part = next.map_err(|status| self.lost(status.message().to_owned()))?;
        let Some(part) = part else { return Ok(None) };
        self.received += u64::try_from(part.data.len()).expect("a length fits 64 bits");
        self.announced = Saved {
            bytes: part.file_bytes,
            revision: part.revision,
        };
        Ok(Some(part.data))
    }

    /// Called after the last part: checks that the backup is complete.
    pub(crate) fn finish(&self) -> Result<Saved, ApiError> {
        let received = self.received;
        let bytes = self.announced.bytes;
        if received == 0 || received != bytes {
            return Err(self.lost(format!(
                "it ended after {received} of {bytes} bytes of the backup"
            )));
        }
        Ok(self.announced)
    }

    fn lost(&self, cause: String) -> ApiError {
        ApiError::Lost {
            url: self.url.clone(),
            cause,
        }
    }
}
