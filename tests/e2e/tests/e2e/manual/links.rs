//! Checks the relative links and anchors in README.md, CHANGELOG.md and docs/. External URLs are not fetched.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::markdown::anchor;
use super::{files, in_repository, read};

/// Returns the lines of a page that are not in a code block.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Returns the anchors of a page's headings. A repeated heading gets a number.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in prose(page).filter(|line| line.starts_with('#')) {
        let plain = anchor(line.trim_start_matches('#'));
        let (mut unique, mut number) = (plain.clone(), 0);
        while !anchors.insert(unique) {
            number += 1;
            unique = format!("{plain}-{number}");
        }
    }
    anchors
}

/// Returns the targets of a page's relative links and images.
fn targets(page: &str) -> Vec<String> {
    let text = prose(page).collect::<Vec<_>>().join("\n");
    let text = text.replace("\\`", "").replace("\\]", "");
    let outside_code = text.split("\n\n").flat_map(|block| block.split('`').step_by(2));
    let links = outside_code.flat_map(|part| part.split("](").skip(1));
    let targets = links.filter_map(|link| Some(link.split_once(')')?.0));
    targets
        .filter(|target| !target.contains("://"))
        .map(str::to_owned)
        .collect()
}

fn check(page: &Path, target: &str) -> Result<(), &'static str> {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = match file {
        "" => page.to_owned(),
        file => page.with_file_name(file),
    };
    if !in_repository(&file).exists() {
        return Err("no such file");
    }
    if !anchor.is_empty() && !anchors(&read(&file)).contains(anchor) {
        return Err("no such heading");
    }
    Ok(())
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let mut pages = files("docs", "md");
    pages.extend(["README.md", "CHANGELOG.md"].map(PathBuf::from));
    let mut broken = Vec::new();
    for page in &pages {
        for target in targets(&read(page)) {
            if let Err(problem) = check(page, &target) {
                broken.push(format!("{}: {target}: {problem}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// mdBook builds only the pages that the summary lists.
#[test]
fn the_summary_lists_every_page() {
    let resolve = |path: &Path| fs::canonicalize(in_repository(path)).ok();
    let mut listed = targets(&read("docs/SUMMARY.md"));
    listed.push("SUMMARY.md".to_owned());
    let listed: Vec<_> = listed
        .iter()
        .map(|page| resolve(&Path::new("docs").join(page)))
        .collect();
    let mut missing = files("docs", "md");
    missing.retain(|page| !listed.contains(&resolve(page)));
    assert!(
        missing.is_empty(),
        "add these pages to docs/SUMMARY.md: {missing:?}"
    );
}

#[test]
fn links_are_found_outside_code_and_broken_ones_are_reported() {
    let page = "# A `b`.c\n[x](a.md) `[y](no)` [`z`](#d) [w](https://e)\n```\n# no\n[v](no)\n```\n## A bc\n";
    assert_eq!(targets(page), ["a.md", "#d"]);
    assert_eq!(Vec::from_iter(anchors(page)), ["a-bc", "a-bc-1"]);
    let summary = Path::new("docs/SUMMARY.md");
    assert_eq!(check(summary, "#summary"), Ok(()));
    assert_eq!(check(summary, "absent.md"), Err("no such file"));
    assert_eq!(check(summary, "../README.md#absent"), Err("no such heading"));
}
