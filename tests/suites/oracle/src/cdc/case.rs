//! A case: one table and the SQL statements that create and change it.

use std::collections::BTreeSet;

/// The placeholder for a case's tag in SQL. The tag makes the names of a case unique, and identifies its records.
pub(super) const TAG: &str = "@@";
/// What separates a `COPY` statement from its rows.
pub(super) const COPY_DATA: &str = " FROM STDIN;\n";

/// SQL text in fragments, each with the index of the column that it needs, so that columns can be removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Sql(Vec<(Option<usize>, String)>);

impl Sql {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self::default().and(text)
    }

    pub(super) fn and(mut self, text: impl Into<String>) -> Self {
        self.0.push((None, text.into()));
        self
    }

    pub(super) fn and_for(mut self, column: usize, text: impl Into<String>) -> Self {
        self.0.push((Some(column), text.into()));
        self
    }
}

#[derive(Clone, Debug)]
pub(super) struct Statement {
    /// Round 0 runs before the connectors start. Both connectors catch up between rounds.
    pub(super) round: usize,
    /// Whether the statement is in the same transaction as the previous one.
    pub(super) continues: bool,
    pub(super) sql: Sql,
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) number: usize,
    pub(super) statements: Vec<Statement>,
}

impl Case {
    /// Returns the transactions of a round, each as a list of statements. `index` is the case's position in its group.
    pub(super) fn transactions(&self, index: usize, round: usize) -> Vec<Vec<String>> {
        let mut transactions: Vec<Vec<String>> = Vec::new();
        for statement in self
            .statements
            .iter()
            .filter(|statement| statement.round == round)
        {
            let text: String = statement.sql.0.iter().map(|(_, text)| text.as_str()).collect();
            let text = text.replace(TAG, &format!("_case{index}_"));
            match transactions.last_mut() {
                _ if text.is_empty() => {}
                Some(open) if statement.continues => open.push(text),
                _ => transactions.push(vec![text]),
            }
        }
        transactions
    }

    /// The case as a script for the server's client.
    pub(super) fn script(&self, index: usize, rounds: usize) -> String {
        let mut script = String::new();
        for round in 0..rounds {
            let transactions = self.transactions(index, round);
            match round {
                0 => {}
                1 => script += "-- start the connector and wait for its snapshot\n",
                _ if transactions.is_empty() => {}
                _ => script += "-- wait for the connector to catch up\n",
            }
            for transaction in transactions {
                let end = |sql: &String| if sql.contains(COPY_DATA) { "\\.\n" } else { ";\n" };
                let text: String = transaction.iter().flat_map(|sql| [sql, end(sql)]).collect();
                script += &match transaction.len() {
                    1 => text,
                    _ => format!("BEGIN;\n{text}COMMIT;\n"),
                };
            }
        }
        script
    }

    /// The size that shrinking minimizes.
    pub(super) fn size(&self) -> usize {
        let fragments = self.statements.iter().flat_map(|statement| &statement.sql.0);
        fragments.map(|(_, text)| text.len()).sum()
    }

    /// Returns variants with fewer columns or fewer statements.
    pub(super) fn smaller(&self) -> Vec<Self> {
        let fragments = self.statements.iter().flat_map(|statement| &statement.sql.0);
        let columns: BTreeSet<usize> = fragments.filter_map(|(column, _)| *column).collect();
        let mut variants = vec![self.with_columns(|_| false)];
        for &column in &columns {
            variants.push(self.with_columns(|other| other == column));
            variants.push(self.with_columns(|other| other != column));
        }
        // The first statement creates the table.
        for position in 1..self.statements.len() {
            variants.push(self.with_statements(|other| other < position));
            variants.push(self.with_statements(|other| other != position));
            variants.push(self.with_statements(|other| other == 0 || other == position));
        }
        variants.retain(|variant| variant.size() < self.size());
        variants
    }

    fn with_columns(&self, keeps: impl Fn(usize) -> bool) -> Self {
        let mut case = self.clone();
        for statement in &mut case.statements {
            statement.sql.0.retain(|(column, _)| column.is_none_or(&keeps));
        }
        case.statements.retain(|statement| !statement.sql.0.is_empty());
        case
    }

    fn with_statements(&self, keeps: impl Fn(usize) -> bool) -> Self {
        let statements = self.statements.iter().enumerate();
        let kept = statements.filter(|(position, _)| keeps(*position));
        Self {
            number: self.number,
            statements: kept.map(|(_, statement)| statement.clone()).collect(),
        }
    }
}

/// Finds the tag in a topic's name, a message's prefix or a statement, and returns the position of its case.
pub(super) fn tagged(text: &str) -> Option<usize> {
    let text = unescaped(text);
    text.split_once("_case")?.1.split_once('_')?.0.parse().ok()
}

/// Restores the underscores that a Unicode naming strategy has escaped in a topic's name.
pub(super) fn unescaped(topic: &str) -> String {
    topic.replace("_u005f", "_")
}
