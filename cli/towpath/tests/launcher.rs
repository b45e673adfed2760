//! The launchers that `cargo install` installs as `towpath-worker` and `towpath-control-plane`.
#![cfg(test)]

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use tokio::process::Command;

async fn version(program: &Path) -> Output {
    let output = Command::new(program).arg("--version").kill_on_drop(true).output();
    let ended = tokio::time::timeout(Duration::from_secs(30), output).await;
    ended.expect("the launcher does not loop").unwrap()
}

async fn assert_fails(program: &Path, reason: &str) {
    let output = version(program).await;
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains(reason), "{message}");
}

#[tokio::test]
async fn launcher_executes_towpath_but_not_a_copy_of_itself() {
    let folder = tempfile::tempdir().unwrap();
    let (launcher, towpath) = (
        folder.path().join("towpath-worker"),
        folder.path().join("towpath"),
    );
    std::fs::copy(env!("CARGO_BIN_EXE_towpath-worker"), &launcher).unwrap();
    assert_fails(&launcher, "needs the program `towpath` in the same folder").await;

    std::fs::copy(&launcher, &towpath).unwrap();
    assert_fails(&towpath, "is only a launcher").await;
    assert_fails(&launcher, "is only a launcher").await;

    std::fs::remove_file(&towpath).unwrap();
    symlink(&launcher, &towpath).unwrap();
    assert_fails(&launcher, "is only a launcher").await;

    std::fs::remove_file(&towpath).unwrap();
    symlink(env!("CARGO_BIN_EXE_towpath"), &towpath).unwrap();
    assert!(version(&launcher).await.stdout.starts_with(b"towpath-worker "));
}
