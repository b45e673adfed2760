//! One Bash process that runs commands in turn, so that they share variables and background jobs.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Dropping it kills the shell and its background jobs.
pub(super) struct Terminal {
    shell: Child,
    input: ChildStdin,
    exit_codes: Lines<BufReader<ChildStdout>>,
    output_file: PathBuf,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) succeeded: bool,
    /// Standard output and standard error.
    pub(super) output: String,
}

impl Terminal {
    /// Starts `shell`, which must be Bash. Each command's output passes through `output_file`.
    pub(super) fn open(mut shell: Command, output_file: &Path) -> Self {
        shell
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0);
        let mut shell = shell.spawn().unwrap();

        Self {
            input: shell.stdin.take().unwrap(),
            exit_codes: BufReader::new(shell.stdout.take().unwrap()).lines(),
            shell,
            output_file: output_file.to_owned(),
        }
    }

    pub(super) async fn run(&mut self, command: &str) -> Outcome {
        let file = self.output_file.display();
        let script = format!("{{ {command}\n}} </dev/null >'{file}' 2>&1; echo $?\n");
        self.input.write_all(script.as_bytes()).await.unwrap();
        let exit_code = self
            .exit_codes
            .next_line()
            .await
            .unwrap()
            .expect("the shell has exited");

        let output = std::fs::read_to_string(&self.output_file).unwrap();
        let lines: Vec<&str> = output.lines().filter(|line| !is_job_notice(line)).collect();
        Outcome {
            succeeded: exit_code == "0",
            output: lines.join("\n"),
        }
    }
}

/// Bash reports a killed background job during whichever command runs next.
fn is_job_notice(line: &str) -> bool {
    line.starts_with("bash: line ") && line.contains(" Killed ")
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(group) = self.shell.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // An error means that all its processes have exited.
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}
