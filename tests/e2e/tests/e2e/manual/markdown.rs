//! Writes Markdown that GitHub and mdBook render alike.

/// Escapes a description so that it is shown as written, on one line. Pairs of backticks stay code spans.
pub(super) fn text(description: &str) -> String {
    let line = description.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts: Vec<&str> = line.split('`').collect();
    if parts.len().is_multiple_of(2) || line.contains("``") {
        return escape(&line);
    }
    let parts = parts.iter().enumerate();
    let parts = parts.map(|(index, part)| {
        if index.is_multiple_of(2) {
            escape(part)
        } else {
            format!("`{part}`")
        }
    });
    parts.collect()
}

fn escape(plain: &str) -> String {
    let characters: Vec<char> = plain.chars().collect();
    let is_letter = |index: usize| characters.get(index).is_some_and(char::is_ascii_alphanumeric);
    let mut escaped = String::new();
    for (index, &character) in characters.iter().enumerate() {
        // An underscore inside a word never starts emphasis.
        let is_emphasis = character == '_' && !(is_letter(index.wrapping_sub(1)) && is_letter(index + 1));
        if is_emphasis || "\\`*[]<&~$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Like [`text`], but keeps paragraphs and the items of lists.
pub(super) fn paragraphs(description: &str) -> String {
    let lines: Vec<&str> = description.lines().map(str::trim).collect();
    let mut page = String::new();
    for paragraph in lines
        .join("\n")
        .split("\n\n")
        .filter(|part| !part.trim().is_empty())
    {
        let items: Vec<String> = paragraph.split("\n- ").map(text).collect();
        page += &format!("{}\n\n", items.join("\n- "));
    }
    page
}

/// Formats a name or value as a code span. A value that would be invisible is quoted.
pub(super) fn code(value: &str) -> String {
    if value.is_empty() || value.trim() != value || value.contains(char::is_control) {
        return code(&format!("{value:?}"));
    }
    if value.contains('`') {
        return format!("`` {value} ``");
    }
    format!("`{value}`")
}

pub(super) fn code_list(values: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let values = values.into_iter().map(|value| code(value.as_ref()));
    values.collect::<Vec<_>>().join(", ")
}

/// Joins the non-empty parts of a description, and ends each with a period.
pub(super) fn sentences(parts: impl IntoIterator<Item = String>) -> String {
    let parts = parts.into_iter().filter(|part| !part.is_empty());
    let parts = parts.map(|part| format!("{}.", part.strip_suffix('.').unwrap_or(&part)));
    parts.collect::<Vec<_>>().join(" ")
}

/// Formats a table, followed by a blank line. Empty columns are omitted, and so is a table without rows.
pub(super) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows: Vec<_> = rows.into_iter().collect();
    if rows.is_empty() {
        return String::new();
    }
    let is_used = |column: &usize| rows.iter().any(|row| !row[*column].is_empty());
    let columns: Vec<usize> = (0..N).filter(is_used).collect();
    let line = |cells: &[String; N]| {
        let cells = columns.iter().map(|&column| cells[column].replace('|', "\\|"));
        format!("| {} |\n", cells.collect::<Vec<_>>().join(" | "))
    };
    let header = line(&headings.map(str::to_owned));
    let rule = "---|".repeat(columns.len());
    format!("{header}|{rule}\n{}\n", rows.iter().map(line).collect::<String>())
}

/// Returns the anchor of a heading.
pub(super) fn anchor(heading: &str) -> String {
    let mut anchor = heading.trim().to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || "-_".contains(character));
    anchor
}

/// Links to a heading on the same page.
pub(super) fn link(heading: &str) -> String {
    format!("[{heading}](#{})", anchor(heading))
}

#[test]
fn markup_in_a_description_is_escaped() {
    for (description, expected) in [
        ("<topic>_* or `<a>_*`", r"\<topic>\_\* or `<a>_*`"),
        ("[a](b), \\d,\n  pg_stat, __op", r"\[a\](b), \\d, pg_stat, \_\_op"),
        ("a ` quotes <b>", r"a \` quotes \<b>"),
    ] {
        assert_eq!(text(description), expected);
    }
    let row = [code("a|b"), String::new(), code("\n")];
    assert_eq!(
        table(["x", "y", "z"], [row]),
        "| x | z |\n|---|---|\n| `a\\|b` | `\"\\n\"` |\n\n"
    );
}
