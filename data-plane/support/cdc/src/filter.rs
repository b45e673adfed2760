//! Decides which tables and columns are captured, and which columns form a record's key.

mod index;

use towpath_connector_kit::{SettingError, Values};

use self::index::Index;
use crate::hidden::{ALLOW_KEY, HiddenColumns, NamedColumns};
use crate::{Table, TableId};

/// A list of regular expressions. As in Debezium, they match whole names and ignore case.
#[derive(Clone, Debug, Default)]
pub struct Patterns(Box<Index>);

impl Patterns {
    /// Parses a comma-separated list, in which `\,` stands for a comma.
    ///
    /// # Errors
    /// If an expression is invalid.
    pub fn parse(key: &str, text: &str) -> Result<Self, SettingError> {
        Self::parse_selected(key, text, |_| true)
    }

    fn parse_selected(key: &str, text: &str, is_selected: fn(&str) -> bool) -> Result<Self, SettingError> {
        let expressions = split(text);
        let mut index = Box::<Index>::default();
        for text in expressions.iter().filter(|text| is_selected(text)) {
            index.push(text).map_err(|error| {
                SettingError::new(
                    key,
                    format!("has the invalid regular expression `{text}`: {error}"),
                )
            })?;
        }
        Ok(Self(index))
    }

    /// Parses the value of a list key.
    ///
    /// # Errors
    /// If an expression is invalid.
    pub fn read<F>(values: &Values<'_, F>, key: &str) -> Result<Self, SettingError> {
        Self::parse(key, values.untrimmed(key).unwrap_or_default())
    }

    /// Matches exactly these names. Two tables can have names that differ only in case.
    ///
    /// # Errors
    /// If a name is too long for an expression.
    pub fn of_names(names: &[String]) -> Result<Self, SettingError> {
        // Write every character as a code point escape, so that commas, backslashes and trailing spaces stay literal in
        // the list.
        let escape = |character: char| format!(r"\x{{{:x}}}", u32::from(character));
        let exact = |name: &String| format!("(?-i){}", name.chars().map(escape).collect::<String>());
        Self::parse(
            "data-collections",
            &names.iter().map(exact).collect::<Vec<_>>().join(","),
        )
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The index of the first expression that matches.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.0.position(name)
    }

    pub fn matches(&self, name: &str) -> bool {
        self.position(name).is_some()
    }
}

pub(crate) fn split(list: &str) -> Vec<String> {
    let mut expressions = vec![String::new()];
    let mut characters = list.chars().peekable();
    while let Some(character) = characters.next() {
        let escaped = (character == '\\').then(|| characters.next_if_eq(&',')).flatten();
        match expressions.last_mut() {
            Some(last) if character != ',' => last.push(escaped.unwrap_or(character)),
            _ => expressions.push(String::new()),
        }
    }

    let trimmed = expressions.iter().map(|text| text.trim());
    trimmed
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Whether the expression is meant as one name. A dot does not make it a pattern, because few users escape dots.
pub(crate) fn is_name(expression: &str) -> bool {
    !expression.contains(['*', '+', '?', '|', '[', '{'])
}

/// A pair of keys `NAME.include.list` and `NAME.exclude.list`, of which at most one is set.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub included: Patterns,
    pub excluded: Patterns,
}

impl Selection {
    /// # Errors
    /// If both keys are set, or an expression is invalid.
    pub fn read<F>(values: &Values<'_, F>, name: &str) -> Result<Self, SettingError> {
        let include = format!("{name}.include.list");
        let exclude = format!("{name}.exclude.list");
        let included = Patterns::read(values, &include)?;
        let excluded = Patterns::read(values, &exclude)?;
        if !included.is_empty() && !excluded.is_empty() {
            return Err(SettingError::new(
                &exclude,
                format!("cannot be combined with `{include}`; remove one of them"),
            ));
        }
        Ok(Self { included, excluded })
    }

    pub fn admits(&self, name: &str) -> bool {
        (self.included.is_empty() || self.included.matches(name)) && !self.excluded.matches(name)
    }
}

#[derive(Clone, Debug)]
pub struct Filters {
    namespaces: Selection,
    pub tables: Selection,
    /// The entries of `table.include.list` that are not patterns.
    named_tables: Patterns,
    /// See [`Self::table_exclusions`].
    table_exclusions: Vec<String>,
    table_inclusions: Vec<String>,
    columns: Selection,
    allowed_columns: Patterns,
    pub hidden: HiddenColumns,
    pub named_columns: NamedColumns,
    /// The expressions of `message.key.columns`, one for each column, in key order.
    key_columns: Vec<Patterns>,
}

impl Filters {
    /// `namespace` is `schema` or `database`: the first word of the keys that select namespaces.
    pub(crate) fn read<F>(values: &Values<'_, F>, namespace: &str) -> Result<Self, SettingError> {
        let included = values.untrimmed(TABLE_LIST).unwrap_or_default();
        let namespaces = Selection::read(values, namespace)?;
        let tables = Selection::read(values, "table")?;

        let listed = split(values.untrimmed("table.exclude.list").unwrap_or_default());
        let listed = listed.iter().map(|text| format!("(?i){text}"));
        let mut table_exclusions: Vec<_> = listed.chain(tables.included.0.exclusions()).collect();
        table_exclusions.sort();

        let allowed = values.given.get(ALLOW_KEY).unwrap_or_default();
        Ok(Self {
            namespaces,
            tables,
            table_exclusions,
            table_inclusions: split(included),
            allowed_columns: Patterns::parse(ALLOW_KEY, allowed)?,
            named_tables: Patterns::parse_selected(TABLE_LIST, included, is_name)?,
            columns: Selection::read(values, "column")?,
            hidden: HiddenColumns::read(values.given)?,
            named_columns: NamedColumns::read(values.given)?,
            key_columns: key_columns(values.text(KEY_COLUMNS))?,
        })
    }

    pub fn admits_table(&self, id: &TableId) -> bool {
        self.namespaces.admits(&id.namespace) && self.tables.admits(&id.to_string())
    }

    /// Whether a rule omits the table on purpose, as opposed to an include list that does not mention it. An ordered
    /// sink's own tables do not count, because it renames them to publish a load.
    pub fn excludes_table(&self, id: &TableId) -> bool {
        let name = id.to_string();
        let is_matched = self.tables.excluded.matches(&name) || self.tables.included.0.excludes(&name);
        is_matched && !self.admits_table(id) && !name.contains("_towpath_")
    }

    /// The expressions of [`Self::excludes_table`], each with its flags.
    pub fn table_exclusions(&self) -> &[String] {
        &self.table_exclusions
    }

    /// The expressions of `table.include.list`.
    pub fn table_inclusions(&self) -> &[String] {
        &self.table_inclusions
    }

    /// Whether `column.exclude.list` matches a column's qualified name.
    pub fn excludes_column(&self, name: &str) -> bool {
        self.columns.excluded.matches(name)
    }

    /// Whether [`ALLOW_KEY`] matches a column's qualified name.
    pub fn allows_column(&self, name: &str) -> bool {
        self.allowed_columns.matches(name)
    }

    /// Whether `table.include.list` has the table's name, rather than only a pattern that matches it.
    pub fn names_table(&self, id: &TableId) -> bool {
        self.named_tables.matches(&id.to_string())
    }

    pub fn has_include_list(&self) -> bool {
        !(self.namespaces.included.is_empty() && self.tables.included.is_empty())
    }

    pub fn admits_namespace(&self, name: &str) -> bool {
        self.namespaces.admits(name)
    }

    pub fn admits_column(&self, id: &TableId, column: &str) -> bool {
        let name = format!("{id}.{column}");
        let earlier = self.hidden.earlier_name(&name);
        self.columns.admits(&name) && !earlier.is_some_and(|earlier| self.columns.excluded.matches(&earlier))
    }

    /// The qualified names by which masks match a column: its own, and an earlier one.
    pub(crate) fn masked_names(&self, id: &TableId, column: &str) -> Vec<String> {
        let name = format!("{id}.{column}");
        let earlier = self.hidden.earlier_name(&name);
        earlier.into_iter().chain([name]).collect()
    }

    /// Whether `message.key.columns` names the column.
    pub fn has_key_column(&self, id: &TableId, column: &str) -> bool {
        let name = format!("{id}.{column}");
        self.key_columns.iter().any(|patterns| patterns.matches(&name))
    }

    /// The indexes of the columns that form the record key.
    pub fn key_of(&self, table: &Table) -> Vec<usize> {
        let mut key = Vec::new();
        for patterns in &self.key_columns {
            for (index, column) in table.columns.iter().enumerate() {
                if !key.contains(&index) && patterns.matches(&format!("{}.{}", table.id, column.name)) {
                    key.push(index);
                }
            }
        }
        if key.is_empty() { table.key.clone() } else { key }
    }
}

const TABLE_LIST: &str = "table.include.list";
const KEY_COLUMNS: &str = "message.key.columns";

fn key_columns(text: &str) -> Result<Vec<Patterns>, SettingError> {
    let mut all = Vec::new();
    for entry in text.split(';').map(str::trim).filter(|entry| !entry.is_empty()) {
        let Some((table, columns)) = entry.split_once(':') else {
            let advice = "write each entry as `schema.table:column1,column2`, and separate entries with `;`";
            return Err(SettingError::new(
                KEY_COLUMNS,
                format!("has the entry `{entry}`; {advice}"),
            ));
        };
        for column in columns.split(',') {
            all.push(Patterns::parse(
                KEY_COLUMNS,
                &format!("{table}.{}", column.trim()),
            )?);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_list_matches_whole_names_case_insensitively() {
        let patterns = Patterns::parse("k", r" public.a|public.b , s\.t{1\,2},").unwrap();
        let found = ["PUBLIC.B", "s.tt", "s.ttt", "public.ab", ""].map(|name| patterns.position(name));
        assert_eq!(found, [Some(0), Some(1), None, None, None]);
        let error = Patterns::parse("table.include.list", "a,b(").unwrap_err();
        assert!(
            error.to_string().contains("`table.include.list`") && error.to_string().contains("`b(`"),
            "{error}"
        );
    }
}
