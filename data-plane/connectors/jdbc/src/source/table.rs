//! Assigns tables to tasks, and finds tables that would share a topic.

use std::collections::HashMap;

use towpath_sql_client::table::TableId;

/// Splits the tables into at most `most` contiguous groups of nearly equal size, larger groups first.
pub(crate) fn groups(tables: &[TableId], most: usize) -> Vec<&[TableId]> {
    let count = most.min(tables.len());
    let mut rest = tables;
    (0..count)
        .map(|index| {
            let left = count - index;
            let (group, after) = rest.split_at(rest.len().div_ceil(left));
            rest = after;
            group
        })
        .collect()
}

/// Finds two tables with the same name, whose records would go to the same topic.
pub(crate) fn find_duplicate_name(tables: &[TableId]) -> Option<(&TableId, &TableId)> {
    let mut seen: HashMap<&str, &TableId> = HashMap::new();
    tables
        .iter()
        .find_map(|table| seen.insert(&table.name, table).map(|earlier| (earlier, table)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(container: Option<&str>, name: &str) -> TableId {
        TableId {
            container: container.map(str::to_owned),
            name: name.to_owned(),
        }
    }

    #[test]
    fn tables_are_split_into_balanced_contiguous_groups() {
        let tables: Vec<TableId> = (0..7).map(|n| table(None, &n.to_string())).collect();
        let sizes = |most| {
            groups(&tables, most)
                .iter()
                .map(|group| group.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(sizes(1), [7]);
        assert_eq!(sizes(3), [3, 2, 2]);
        assert_eq!(sizes(5), [2, 2, 1, 1, 1]);
        assert_eq!(sizes(7), [1; 7]);
        assert_eq!(sizes(20), [1; 7]);
        assert_eq!(groups(&tables, 3).concat(), tables);
        assert!(groups(&[], 3).is_empty());
    }

    #[test]
    fn duplicate_table_name_across_schemas_is_detected() {
        let tables = [
            table(Some("a"), "t"),
            table(Some("a"), "u"),
            table(Some("b"), "t"),
        ];
        assert_eq!(find_duplicate_name(&tables), Some((&tables[0], &tables[2])));
        assert_eq!(find_duplicate_name(&tables[..2]), None);
    }
}
