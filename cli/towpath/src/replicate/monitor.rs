//! Holds the latest [`Snapshot`] of this process's copy, for `/health` and, through a file, for `--status`.

use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::{Value, json};

use super::reasons::{self, NOTICE};
use super::snapshot::{FullDisk, Phase, Snapshot};

/// The latest state of this process's copy.
pub(super) struct Monitor {
    file: PathBuf,
    full_disk: Box<dyn Fn() -> Option<FullDisk> + Send + Sync>,
    /// `None` until the pipeline runs. A std mutex: never held across an await.
    latest: Mutex<Option<Snapshot>>,
}

impl Monitor {
    /// `file` receives the snapshots for `--status`. `full_disk` must not block.
    pub(super) fn new(
        file: PathBuf,
        full_disk: impl Fn() -> Option<FullDisk> + Send + Sync + 'static,
    ) -> Self {
        Self {
            file,
            full_disk: Box::new(full_disk),
            latest: Mutex::default(),
        }
    }

    /// Returns the body of `/health`, which has no text from a database.
    ///
    /// # Errors
    /// The body, unless the copy is working.
    pub(super) fn health(&self) -> Result<Value, Value> {
        let mut snapshot = self.lock().clone().unwrap_or_else(|| Snapshot {
            observed_ms: towpath_clock::now_ms(),
            ..Snapshot::default()
        });
        snapshot.update(self.full_disk());

        let pipeline = &snapshot.pipeline;
        let problems = pipeline.reasons.iter().filter(|reason| reason.severity != NOTICE);
        let reasons: Vec<_> = problems
            .map(|reason| json!({"code": reason.code, "message": reasons::summary(pipeline, reason)}))
            .collect();
        let body = json!({"status": snapshot.health(), "reasons": reasons});
        if snapshot.is_working() {
            Ok(body)
        } else {
            Err(body)
        }
    }

    /// Records that the copy has stopped now.
    pub(super) fn mark_stopped(&self) {
        let mut latest = self.lock();
        if let Some(snapshot) = &mut *latest {
            snapshot.phase = Phase::Stopped;
            snapshot.observed_ms = towpath_clock::now_ms();
            self.save(snapshot);
        }
    }

    pub(super) fn full_disk(&self) -> Option<FullDisk> {
        (self.full_disk)()
    }

    /// Publishes a snapshot, and returns the previous one.
    pub(super) fn replace(&self, snapshot: Snapshot) -> Option<Snapshot> {
        self.lock().replace(snapshot)
    }

    /// Replaces the status file. It ignores a failure, as on a full disk, because readers notice an outdated file.
    pub(super) fn save(&self, snapshot: &Snapshot) {
        let unfinished = self.file.with_extension("new");
        let bytes = serde_json::to_vec(snapshot).unwrap_or_default();
        let _outdated = fs::write(&unfinished, bytes).and_then(|()| fs::rename(&unfinished, &self.file));
    }

    fn lock(&self) -> MutexGuard<'_, Option<Snapshot>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::v1::{Pipeline, PipelineFinding, PipelineTarget};

    use super::reasons::{DEGRADED, FAILING};
    use super::*;
    use crate::replicate::snapshot::HEALTHY;

    fn following(age_ms: i64, reasons: Vec<PipelineFinding>) -> Snapshot {
        let target = PipelineTarget {
            sink: "shop-sink".to_owned(),
            ..PipelineTarget::default()
        };
        Snapshot {
            observed_ms: towpath_clock::now_ms() - age_ms,
            phase: Phase::Following,
            pipeline: Pipeline {
                source: "shop-source".to_owned(),
                verdict: reasons
                    .first()
                    .map_or(HEALTHY, |worst| &worst.severity)
                    .to_owned(),
                reasons,
                targets: vec![target],
                ..Pipeline::default()
            },
            ..Snapshot::default()
        }
    }

    fn reason(connector: &str, code: &str, severity: &str, message: &str) -> PipelineFinding {
        PipelineFinding {
            connector: connector.to_owned(),
            code: code.to_owned(),
            severity: severity.to_owned(),
            message: message.to_owned(),
            ..PipelineFinding::default()
        }
    }

    fn health(snapshot: Option<Snapshot>, is_disk_blocking: Option<bool>) -> Result<Value, Value> {
        let monitor = Monitor::new(PathBuf::new(), move || {
            is_disk_blocking.map(|is_blocking| FullDisk {
                directory: "/data".into(),
                is_blocking,
            })
        });
        *monitor.lock() = snapshot;
        monitor.health()
    }

    #[test]
    fn health_fails_before_the_start_and_with_an_old_snapshot() {
        assert_eq!(health(None, None).unwrap_err()["status"], "starting");
        assert_eq!(
            health(Some(following(0, vec![])), None).unwrap()["status"],
            "healthy"
        );

        let old = health(Some(following(60_000, vec![])), None).unwrap_err();
        assert_eq!(old["status"], "failing");
        assert_eq!(old["reasons"][0]["code"], "no-status");
    }

    #[test]
    fn full_disk_fails_the_health_check_whatever_the_snapshot_says() {
        for snapshot in [None, Some(following(0, vec![]))] {
            for (is_blocking, status) in [(true, "failing"), (false, "degraded")] {
                let body = health(snapshot.clone(), Some(is_blocking)).unwrap_err();
                assert_eq!(body["status"], status);
                assert!(body.to_string().contains("the disk of /data is full"), "{body}");
            }
        }
    }

    #[test]
    fn health_does_not_quote_a_database() {
        let parked = reason(
            "shop-sink",
            "incomplete-copy",
            DEGRADED,
            "invalid input: \"4111\"",
        );
        let body = health(Some(following(0, vec![parked])), None).unwrap();
        assert_eq!(body["status"], "degraded");
        assert!(!body.to_string().contains("4111"), "{body}");
    }

    #[test]
    fn reasons_name_the_flags_and_omit_repetitions() {
        let reasons = vec![
            reason("shop-source", "failed", FAILING, "check `database.user`"),
            reason("shop-sink", "no-progress", DEGRADED, "its source is failing"),
            reason("shop-sink", "needs-backfill", NOTICE, "not visible yet"),
        ];
        let mut pipeline = following(0, reasons).pipeline;
        reasons::restate(&mut pipeline, true);
        let messages: Vec<_> = pipeline.reasons.iter().map(|reason| &reason.message).collect();
        assert_eq!(messages, ["source: check the user in `--from`"]);
    }
}
