//! Borderless tables, and the aligned key-value lists that `describe` prints.

use crate::style::Style;

/// The maximum table width, unless a single name is longer.
const MAX_WIDTH: usize = 100;
/// The minimum width of a wrapped cell.
const MIN_WRAPPED: usize = 20;
const GAP: &str = "   ";

#[derive(Debug, Clone, Copy)]
pub struct Column {
    header: &'static str,
    paint: fn(Style, &str) -> String,
    is_wrapped: bool,
}

impl Column {
    pub const fn new(header: &'static str) -> Self {
        Self::painted(header, |_, cell| cell.to_owned())
    }

    /// A column whose cells contain state names, which are coloured.
    pub(crate) const fn states(header: &'static str) -> Self {
        Self::painted(header, Style::states)
    }

    pub(crate) const fn painted(header: &'static str, paint: fn(Style, &str) -> String) -> Self {
        Self {
            header,
            paint,
            is_wrapped: false,
        }
    }

    /// Wraps this column instead of the last. The columns after it do not count towards the table's width.
    pub(crate) const fn wrapped(mut self) -> Self {
        self.is_wrapped = true;
        self
    }
}

/// Renders a table. If it would be too wide, one column is wrapped between words.
pub fn render(columns: &[Column], rows: &[Vec<String>], style: Style) -> String {
    let wrapped = columns.iter().position(|column| column.is_wrapped);
    let wrapped = wrapped.unwrap_or(columns.len().saturating_sub(1));
    let before = widths(columns, rows).into_iter().take(wrapped);
    // Every line starts with a space.
    let before = before.map(|width| width + GAP.len()).sum::<usize>() + 1;
    let room = MAX_WIDTH.saturating_sub(before).max(MIN_WRAPPED);
    let rows: Vec<_> = rows.iter().flat_map(|row| wrap_row(row, wrapped, room)).collect();
    let widths = widths(columns, &rows);

    let headers: Vec<String> = columns.iter().map(|column| column.header.to_owned()).collect();
    let mut lines = vec![line(&headers, &widths, |_, cell| cell.to_owned())];
    let paint = |index: usize, cell: &str| (columns[index].paint)(style, cell);
    lines.extend(rows.iter().map(|cells| line(cells, &widths, paint)));
    lines.join("\n")
}

fn widths(columns: &[Column], rows: &[Vec<String>]) -> Vec<usize> {
    let mut widths: Vec<usize> = columns.iter().map(|column| width(column.header)).collect();
    for row in rows {
        for (widest, cell) in widths.iter_mut().zip(row) {
            *widest = (*widest).max(width(cell));
        }
    }
    widths
}

/// Splits a row into lines. Only the first line has the cells of the other columns.
fn wrap_row(row: &[String], column: usize, room: usize) -> Vec<Vec<String>> {
    let Some(cell) = row.get(column) else {
        return vec![row.to_vec()];
    };
    let line = |(index, part): (usize, String)| {
        let mut cells = row.to_vec();
        if index > 0 {
            cells.iter_mut().for_each(String::clear);
        }
        cells[column] = part;
        cells
    };
    wrap(cell, room).into_iter().enumerate().map(line).collect()
}

fn line(cells: &[String], widths: &[usize], paint: impl Fn(usize, &str) -> String) -> String {
    let mut out = String::from(" ");
    for (index, (cell, widest)) in cells.iter().zip(widths).enumerate() {
        out.push_str(&paint(index, cell));
        if index + 1 < cells.len() {
            out.push_str(&" ".repeat(widest.saturating_sub(width(cell))));
            out.push_str(GAP);
        }
    }
    out.trim_end().to_owned()
}

/// Wraps at spaces, but keeps entries such as `0: RUNNING` together. Long words are not split.
fn wrap(text: &str, room: usize) -> Vec<String> {
    if width(text) <= room {
        return vec![text.to_owned()];
    }
    let separator = if text.contains(", ") { ", " } else { " " };
    let mut lines = vec![String::new()];
    for word in text.split_inclusive(separator) {
        let needed = width(word.trim_end());
        let line = lines.last_mut().expect("there is a first line");
        if line.is_empty() || width(line) + needed <= room {
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

fn width(text: &str) -> usize {
    text.chars().count()
}

/// A list of `key:  value` lines with aligned values. A key without a value is printed as a heading.
#[derive(Debug, Default)]
pub struct Pairs {
    entries: Vec<(String, Option<String>)>,
}

impl Pairs {
    pub fn add(&mut self, key: impl Into<String>, value: impl Into<String>) -> &mut Self {
        self.entries.push((key.into(), Some(value.into())));
        self
    }

    pub(crate) fn add_heading(&mut self, key: impl Into<String>) -> &mut Self {
        self.entries.push((key.into(), None));
        self
    }

    pub fn lines(&self, key_style: impl Fn(&str) -> String) -> Vec<String> {
        let widest = self
            .entries
            .iter()
            .map(|(key, _)| width(key) + 1)
            .max()
            .unwrap_or(0);
        let line = |(key, value): &(String, Option<String>)| {
            let padding = " ".repeat(widest.saturating_sub(width(key) + 1));
            match value {
                Some(value) => format!("{}:{padding}  {value}", key_style(key))
                    .trim_end()
                    .to_owned(),
                None => format!("{}:", key_style(key)),
            }
        };
        self.entries.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(rows: &[&[&str]]) -> Vec<Vec<String>> {
        rows.iter()
            .map(|row| row.iter().map(|&cell| cell.to_owned()).collect())
            .collect()
    }

    const COLUMNS: [Column; 3] = [
        Column::new("NAME"),
        Column::states("STATE"),
        Column::states("TASKS"),
    ];

    #[test]
    fn column_width_ignores_colour_escape_codes() {
        let table = render(
            &COLUMNS,
            &rows(&[&["a-long-name", "PAUSED", "0: PAUSED"], &["b", "FAILED", ""]]),
            Style::new(true),
        );
        assert_eq!(
            table,
            " NAME          STATE    TASKS\n \
             a-long-name   \u{1b}[33mPAUSED\u{1b}[0m   0: \u{1b}[33mPAUSED\u{1b}[0m\n \
             b             \u{1b}[31mFAILED\u{1b}[0m"
        );
    }

    #[test]
    fn a_table_that_is_too_wide_wraps_its_last_column_between_entries() {
        let tasks = (0..40)
            .map(|task| format!("{task}: RUNNING"))
            .collect::<Vec<_>>()
            .join(", ");
        let table = render(
            &COLUMNS,
            &rows(&[&["orders", "RUNNING", &tasks]]),
            Style::new(false),
        );
        assert!(table.lines().count() > 3, "{table}");
        assert!(table.lines().all(|line| width(line) <= MAX_WIDTH), "{table}");
        assert!(
            table
                .lines()
                .skip(2)
                .all(|line| line.trim_start().contains(": RUNNING")),
            "{table}"
        );
        assert_eq!(table.matches("RUNNING").count(), 41);
    }

    #[test]
    fn a_long_name_is_never_broken() {
        let name = "x".repeat(120);
        let table = render(
            &COLUMNS,
            &rows(&[&[&name, "RUNNING", "0: RUNNING"]]),
            Style::new(false),
        );
        assert!(table.contains(&name));
        assert_eq!(table.lines().count(), 2);
    }

    #[test]
    fn key_value_pairs_align_their_values() {
        let mut pairs = Pairs::default();
        pairs
            .add("Name", "orders")
            .add("Worker ID", "w:8083")
            .add_heading("Config")
            .add("Empty", "");
        assert_eq!(
            pairs.lines(str::to_owned),
            ["Name:       orders", "Worker ID:  w:8083", "Config:", "Empty:"]
        );
    }
}
