//! Tests process handling with shell scripts, which behave the same way as Towpath's binaries.

use std::os::unix::process::ExitStatusExt;

use super::*;

const DEADLINE: Duration = Duration::from_secs(20);

fn shell(script: &str, folder: &Path) -> Process {
    let mut command = Command::new("sh");
    command.arg("-c").arg(script);
    Process::spawn(command, folder.join("output")).unwrap()
}

#[tokio::test]
async fn wait_for_line_reads_stdout_and_stderr() {
    let folder = tempfile::tempdir().unwrap();
    let mut process = shell("echo one; echo two >&2; exec sleep 100", folder.path());
    assert_eq!(process.wait_for_line("tw", DEADLINE).await.unwrap(), "two");
    assert_eq!(process.wait_for_line("one", DEADLINE).await.unwrap(), "one");
}

#[tokio::test]
async fn output_excludes_lines_of_an_earlier_process() {
    let folder = tempfile::tempdir().unwrap();
    let mut first = shell("echo ready", folder.path());
    first.wait_for_line("ready", DEADLINE).await.unwrap();
    let mut second = shell("echo other", folder.path());
    second.wait(DEADLINE).await.unwrap();
    assert_eq!(second.output().unwrap(), "other\n");
}

#[tokio::test]
async fn wait_for_line_reports_an_early_exit_with_the_process_output() {
    let folder = tempfile::tempdir().unwrap();
    let mut process = shell("echo no such file; exit 3", folder.path());
    let error = process.wait_for_line("ready", DEADLINE).await.unwrap_err();
    assert!(
        matches!(&error, ProcessError::EndedEarly { status, .. } if status.code() == Some(3)),
        "{error}"
    );
    assert!(error.to_string().contains("no such file"), "{error}");
}

#[tokio::test]
async fn terminate_lets_the_process_clean_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut process = shell(
        "trap 'echo bye; exit 7' TERM; echo ready; while :; do sleep 0.05; done",
        folder.path(),
    );
    process.wait_for_line("ready", DEADLINE).await.unwrap();
    assert_eq!(process.terminate(DEADLINE).await.unwrap().code(), Some(7));
    assert!(process.output().unwrap().ends_with("bye\n"));
}

#[tokio::test]
async fn kill_ends_the_process_without_cleanup() {
    let folder = tempfile::tempdir().unwrap();
    let mut process = shell(
        "trap 'echo bye' EXIT TERM; echo ready; while :; do sleep 0.05; done",
        folder.path(),
    );
    process.wait_for_line("ready", DEADLINE).await.unwrap();
    assert_eq!(process.kill().unwrap().signal(), Some(9));
    assert_eq!(process.output().unwrap(), "ready\n");
}

#[tokio::test]
async fn paused_process_uses_cpu_again_after_resume() {
    let folder = tempfile::tempdir().unwrap();
    let mut process = shell("echo ready; while :; do :; done", folder.path());
    process.wait_for_line("ready", DEADLINE).await.unwrap();
    let spent = |process: &Process| process.usage().unwrap().cpu;
    wait_until("processor time", DEADLINE, || async {
        spent(&process) > Duration::ZERO
    })
    .await
    .unwrap();

    process.pause().unwrap();
    let state = || std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    wait_until("the stopped state", DEADLINE, || async {
        state().contains("State:\tT")
    })
    .await
    .unwrap();
    let when_paused = spent(&process);

    process.resume().unwrap();
    wait_until("more processor time", DEADLINE, || async {
        spent(&process) > when_paused
    })
    .await
    .unwrap();
    assert!(process.usage().unwrap().resident_bytes > 0);
}

#[test]
fn process_is_killed_on_drop() {
    let folder = tempfile::tempdir().unwrap();
    let process = shell("exec sleep 100", folder.path());
    let proc_folder = PathBuf::from(format!("/proc/{}", process.id()));
    assert!(proc_folder.exists());
    drop(process);
    assert!(!proc_folder.exists());
}

#[test]
fn missing_binary_error_suggests_the_build_command() {
    let error = binary("no-such-binary").unwrap_err();
    assert!(
        error.to_string().contains("cargo build --workspace --bins"),
        "{error}"
    );
}
