//! Reads the tables of a real target through its [`TargetReader`].

use towpath_copy::messages::Table;
use towpath_copy::verify::{ColumnMismatch, RowConsumer, TargetReader};

/// The number of rows per read. It is small, so that some tables need several reads.
const PAGE_ROWS: usize = 5;

/// A value for each column. `None` is null.
pub(crate) type TextRow = Vec<Option<String>>;

struct Collector(Vec<TextRow>);

impl RowConsumer for Collector {
    fn take(&mut self, cells: &[Option<&[u8]>]) {
        let text = |value: &[u8]| String::from_utf8(value.to_vec()).expect("the suite writes only UTF-8");
        self.0.push(cells.iter().map(|cell| cell.map(text)).collect());
    }
}

/// Returns the rows of each of `tables`. Panics if a table differs from its definition, or if one of `absent` exists.
pub(crate) async fn read(
    reader: &mut dyn TargetReader,
    tables: &[Table],
    absent: &[Table],
) -> Vec<Vec<TextRow>> {
    reader.begin().await.unwrap();
    let found = reader
        .inspect(&tables.iter().chain(absent).collect::<Vec<_>>())
        .await
        .unwrap();

    for table in absent {
        assert!(
            !found.contains_key(&table.id),
            "table {} exists, although no commit has left it there",
            table.name.as_ref().unwrap()
        );
    }

    let mut contents = Vec::new();
    for table in tables {
        let name = table.name.as_ref().unwrap();
        let found = found
            .get(&table.id)
            .unwrap_or_else(|| panic!("table {name} is missing"));
        for (column, mismatch) in &found.mismatches {
            assert!(
                *mismatch == ColumnMismatch::Tolerated,
                "column {column} of table {name} differs from its definition: {mismatch:?}"
            );
        }

        let mut rows = Collector(Vec::new());
        reader.open(table).await.unwrap();
        while reader.read(PAGE_ROWS, &mut rows).await.unwrap() == PAGE_ROWS {}
        contents.push(rows.0);
    }
    reader.end().await.unwrap();
    contents
}
