//! Reads the commands in a page's `console` blocks, and compares their output with what the page shows.

use towpath_testkit::repository_root;

/// Stands for any text within a line, or alone for any number of lines.
pub(crate) const OMISSION: &str = "…";

/// A command, and the output below it.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) command: String,
    pub(crate) shown: Vec<String>,
}

/// Reads a file of the repository.
pub(crate) fn page(path: &str) -> String {
    std::fs::read_to_string(repository_root().join(path)).unwrap()
}

/// Returns the text under a second-level heading.
pub(crate) fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let mut sections = page.split("\n## ");
    sections
        .find(|section| section.starts_with(heading))
        .expect(heading)
}

/// Returns the commands of all code blocks in `text`, which must be `console` blocks. A command starts with `$ `, and
/// continues after a line that ends with a backslash or leaves a single quote open.
pub(crate) fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in text.split("```").skip(1).step_by(2) {
        let block = block
            .strip_prefix("console\n")
            .expect("the test would skip this block");
        for line in block.lines() {
            match (steps.last_mut(), line.strip_prefix("$ ")) {
                (Some(step), _) if step.is_incomplete() => step.command += &format!("\n{line}"),
                (_, Some(command)) => steps.push(Step {
                    command: command.to_owned(),
                    shown: Vec::new(),
                }),
                (step, None) => step
                    .expect("output without a command")
                    .shown
                    .push(line.to_owned()),
            }
        }
    }
    steps
}

impl Step {
    fn is_incomplete(&self) -> bool {
        self.command.ends_with('\\') || self.command.matches('\'').count() % 2 == 1
    }

    /// Whether the page shows all of `output`, in its order. Blank lines and the widths of columns may differ.
    pub(crate) fn shows(&self, output: &str) -> bool {
        lines_match(&normalized(&self.shown.join("\n")), &normalized(output))
    }
}

fn normalized(text: &str) -> Vec<String> {
    let lines = text
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).collect()
}

fn lines_match(shown: &[String], printed: &[String]) -> bool {
    match (shown, printed) {
        ([omission, rest @ ..], _) if omission == OMISSION => {
            (0..=printed.len()).any(|skipped| lines_match(rest, &printed[skipped..]))
        }
        ([first, shown @ ..], [line, printed @ ..]) => {
            line_matches(first, line) && lines_match(shown, printed)
        }
        _ => shown.is_empty() && printed.is_empty(),
    }
}

fn line_matches(shown: &str, printed: &str) -> bool {
    let Some((before, after)) = shown.split_once(OMISSION) else {
        return shown == printed;
    };
    let Some(rest) = printed.strip_prefix(before) else {
        return false;
    };
    (0..=rest.len()).any(|skipped| rest.get(skipped..).is_some_and(|rest| line_matches(after, rest)))
}

#[test]
fn output_must_equal_the_page_except_for_omissions() {
    let [step] = steps("```console\n$ echo 'a\nb' \\\n  c\n…\nid … ok\nend\n```")
        .try_into()
        .unwrap();
    assert_eq!(step.command, "echo 'a\nb' \\\n  c");

    assert!(step.shows("id   7 ok\n\nend\n"));
    assert!(step.shows("first\nsecond\nid 8 ok\nend"));
    for wrong in [
        "",
        "id 7 ok",
        "id 7 failed\nend",
        "end\nid 7 ok",
        "id 7 ok\nend\nwarning",
    ] {
        assert!(!step.shows(wrong), "{wrong}");
    }
}
