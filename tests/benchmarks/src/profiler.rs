//! Runs `perf record` during a measurement.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use towpath_testkit::{Process, wait_until};

use crate::Outcome;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Profiler(Option<Process>);

impl Profiler {
    /// Records into `NAME.data` in `folder`, or does nothing without a folder. `options` select the processes.
    pub(crate) async fn start(folder: Option<&Path>, name: &str, options: &[&str]) -> Outcome<Self> {
        let Some(folder) = folder else {
            return Ok(Self(None));
        };

        std::fs::create_dir_all(folder)?;
        let profile = folder.join(format!("{name}.data"));
        let log = folder.join("perf.log");
        std::fs::write(&profile, "")?;

        let mut command = Command::new("perf");
        command
            .args(["record", "-g", "--no-buildid", "--no-bpf-event", "-o"])
            .arg(&profile)
            .args(options);
        let process = Process::spawn(command, &log)?;

        let has_header = || async { profile.metadata().is_ok_and(|file| file.len() > 0) };
        wait_until(
            &format!("perf to start (see {})", log.display()),
            TIMEOUT,
            has_header,
        )
        .await?;
        Ok(Self(Some(process)))
    }

    pub(crate) async fn stop(self) -> Outcome<()> {
        if let Some(mut process) = self.0 {
            process.terminate(TIMEOUT).await?;
        }
        Ok(())
    }
}
