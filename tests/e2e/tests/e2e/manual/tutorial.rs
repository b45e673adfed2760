//! Runs the second tutorial's commands as they are written, and looks for each line of the output that it shows.

use std::path::Path;
use std::time::Duration;

use towpath_testkit::{Process, Service, Services, free_port, wait_until};

use super::{in_repository, read};
use crate::programs::program;
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Replaces the steps that start the servers and Towpath.
const PROLOGUE: &str =
    r#"set -e; eval "$(tests/services env)"; kcctl() { "$KCCTL" --cluster "$CLUSTER" "$@"; }"#;
/// How the steps start that only read, and that a user repeats until the copy has caught up.
const READ: &str = "curl -sS \"";

#[tokio::test(flavor = "multi_thread")]
async fn tutorial_commands_print_what_the_page_shows() {
    let _services = Services::require(&[Service::MySql, Service::Elasticsearch])
        .await
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut page = read("docs/start/tutorial.md");
    for name in ["news", "articles", "authors", "tags"] {
        page = page.replace(name, &unique_name(name).replace('-', "_"));
    }
    let (_server, url) = start_server(&page, folder.path()).await;
    let (_, steps) = page.split_once("## Create the tables").unwrap();
    let (steps, _) = steps.split_once("## Clean up").unwrap();
    let mut blocks = steps.split("```").skip(1).step_by(2).peekable();
    while let Some(block) = blocks.next() {
        let commands = block.strip_prefix("sh\n").unwrap();
        let shown = blocks.next_if(|next| next.starts_with("text\n"));
        let shown = shown.unwrap_or_default().trim_start_matches("text\n");
        if commands.starts_with(READ) {
            wait_until("the output", TIMEOUT, || run(&url, commands, shown))
                .await
                .unwrap();
        } else {
            run(&url, commands, shown).await.unwrap();
        }
    }
}

/// Runs the page's `towpath server` on free ports, and returns its URL.
async fn start_server(page: &str, folder: &Path) -> (Process, String) {
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix("towpath "))
        .unwrap();
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let mut command = program("towpath");
    command
        .args(line.split(' ').take_while(|word| *word != ">"))
        .args(["--rest-address", &address])
        .args(["--grpc-address=127.0.0.1:0", "--peer-address=127.0.0.1:0"])
        .current_dir(folder);
    let server = Process::spawn(command, folder.join("towpath.log")).unwrap();
    let url = format!("http://{address}");
    let is_ready = || async {
        let response = reqwest::get(format!("{url}/health")).await;
        response.is_ok_and(|response| response.status().is_success())
    };
    wait_until("the server", TIMEOUT, is_ready).await.unwrap();
    (server, url)
}

async fn run(url: &str, commands: &str, shown: &str) -> Result<(), String> {
    let output = tokio::process::Command::new("bash")
        .args(["-c", &format!("{PROLOGUE}\n{commands}")])
        .current_dir(in_repository(""))
        .env("KCCTL", program("kcctl").get_program())
        .env("CLUSTER", url)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(TIMEOUT, output)
        .await
        .expect(commands)
        .unwrap();
    // The unique names change the widths of columns.
    let words = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    let printed = words(&String::from_utf8_lossy(&output.stdout));
    let has_status = output.status.code() == Some(i32::from(shown.contains("Different:")));
    if has_status && shown.lines().all(|line| printed.contains(&words(line))) {
        Ok(())
    } else {
        Err(format!("{commands}{output:?}"))
    }
}
