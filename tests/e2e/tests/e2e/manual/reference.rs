//! Generates the parts of `docs/reference/` between `<!-- generated: NAME -->` and `<!-- end -->`, and fails if a page
//! is stale. The text around these blocks is written by hand.

mod commands;
mod defaults;
mod families;
mod grpc;
mod handwritten;
mod keys;
mod metrics;
mod plugins;
mod rest;
mod worker;

use std::collections::BTreeMap;
use std::fs;

use super::{files, in_repository, read};

const UPDATE_VARIABLE: &str = "TOWPATH_UPDATE_REFERENCE";
const BLOCK_START: &str = "<!-- generated: ";
const BLOCK_END: &str = "<!-- end -->";

/// Generated Markdown, by the name in its marker.
type Blocks = BTreeMap<String, String>;

/// Replaces the contents of each block in a page.
fn fill(page: &str, mut generate: impl FnMut(&str) -> String) -> String {
    let mut parts = page.split(BLOCK_START);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").expect("a marker ends with ` -->`");
        let (_, after) = rest
            .split_once(BLOCK_END)
            .unwrap_or_else(|| panic!("the block `{name}` has no `{BLOCK_END}`"));
        let block = generate(name);
        filled += &format!(
            "{BLOCK_START}{name} -->\n\n{}\n\n{BLOCK_END}{after}",
            block.trim()
        );
    }
    filled
}

#[tokio::test(flavor = "multi_thread")]
async fn the_generated_pages_are_current() {
    let mut unused = Blocks::new();
    for blocks in [
        commands::blocks(),
        defaults::blocks(),
        grpc::blocks(),
        metrics::blocks(),
        plugins::blocks(),
        rest::blocks().await,
        worker::blocks(),
    ] {
        unused.extend(blocks);
    }
    let mut stale = Vec::new();
    for path in files("docs/reference", "md") {
        let page = read(&path);
        let current = fill(&page, |marker| {
            let (name, base) = marker.split_once(" compared with ").unwrap_or((marker, ""));
            let block = unused.remove(name);
            let block =
                block.unwrap_or_else(|| panic!("{}: unknown or repeated block `{name}`", path.display()));
            if base.is_empty() {
                block
            } else {
                plugins::differences(name, base)
            }
        });
        if current == page {
            continue;
        }
        if std::env::var_os(UPDATE_VARIABLE).is_some() {
            fs::write(in_repository(&path), current).unwrap();
        } else {
            let line = current
                .lines()
                .zip(page.lines())
                .take_while(|(new, old)| new == old)
                .count();
            stale.push(format!("{}:{}", path.display(), line + 1));
        }
    }
    let markers = unused
        .keys()
        .map(|name| format!("{BLOCK_START}{name} -->\n{BLOCK_END}\n"));
    let markers: String = markers.collect();
    assert!(
        markers.is_empty(),
        "add these lines to a page in docs/reference:\n{markers}"
    );
    assert!(
        stale.is_empty(),
        "stale pages:\n{}\nrewrite them with `{UPDATE_VARIABLE}=1 tests/run e2e generated_pages`",
        stale.join("\n")
    );
}
