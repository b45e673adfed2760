//! Assembles rows into the row groups of a Parquet file.
//!
//! An encoded row is a sequence of cells. Each cell has a column index (two bytes, little-endian), a repetition level,
//! a definition level and a null count (one byte each). If the null count is 0, the length-prefixed value follows.
//! Otherwise the cell represents nulls in that many consecutive columns.

mod scalar;
mod table;

pub(super) use table::Table;

use std::sync::Arc;

use parquet::basic::{Compression, GzipLevel, ZstdLevel};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::DataType;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use towpath_connect::Result;

use super::{FileWriter, unwritable};
use crate::spool::{frame, next_frame};

/// The size at which a row group is written. Until then it is held in memory.
const ROW_GROUP_BYTES: usize = 16 << 20;
/// Roughly how many cells are decoded at a time. Decoded cells take several times as much memory as encoded ones.
const CELLS_AT_ONCE: usize = 1024;

#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(super) codec: Compression,
    /// The precision of decimals whose schema does not declare one.
    pub(super) precision: i32,
    pub(super) allows_optional_map_keys: bool,
}

struct Writer {
    file: SerializedFileWriter<Vec<u8>>,
    columns: Vec<Column>,
    /// The memory that `columns` takes.
    bytes: usize,
}

/// One column of the current row group.
#[derive(Clone, Default)]
struct Column {
    runs: Vec<Run>,
    /// The length-prefixed values of the non-null cells.
    values: Vec<u8>,
}

/// A run of consecutive cells with the same levels. Run-length encoding keeps an all-null column small.
#[derive(Clone, Copy)]
struct Run {
    repetition: u8,
    definition: u8,
    length: u16,
}

impl Column {
    /// Appends a cell and returns how many bytes the column has grown by.
    fn push(&mut self, repetition: u8, definition: u8, value: Option<&[u8]>) -> usize {
        let before = self.bytes();
        match self.runs.last_mut() {
            Some(run)
                if (run.repetition, run.definition) == (repetition, definition) && run.length < u16::MAX =>
            {
                run.length += 1;
            }
            _ => self.runs.push(Run {
                repetition,
                definition,
                length: 1,
            }),
        }
        if let Some(value) = value {
            frame(&mut self.values, value);
        }
        self.bytes() - before
    }

    fn bytes(&self) -> usize {
        size_of_val(&self.runs[..]) + self.values.len()
    }
}

/// Returns the codec and its extension in object names.
pub(super) fn codec(name: &str) -> (Compression, &'static str) {
    match name {
        "snappy" => (Compression::SNAPPY, ".snappy"),
        "gzip" => (Compression::GZIP(GzipLevel::default()), ".gz"),
        "lz4" => (Compression::LZ4, ".lz4hadoop"),
        "zstd" => (Compression::ZSTD(ZstdLevel::default()), ".zstd"),
        _ => (Compression::UNCOMPRESSED, ""),
    }
}

pub(super) fn writer(table: &Table) -> Result<Box<dyn FileWriter>> {
    let properties = WriterProperties::builder().set_compression(table.codec).build();
    let file = SerializedFileWriter::new(Vec::new(), Arc::clone(&table.message), Arc::new(properties))
        .map_err(unwritable)?;
    Ok(Box::new(Writer {
        columns: vec![Column::default(); file.schema_descr().num_columns()],
        file,
        bytes: 0,
    }))
}

impl Writer {
    fn end_row_group(&mut self) -> Result<(), ParquetError> {
        let mut group = self.file.next_row_group()?;
        for cells in self.columns.iter_mut().map(std::mem::take) {
            let mut column = group.next_column()?.expect("there is a buffer for each column");
            match column.untyped() {
                ColumnWriter::BoolColumnWriter(out) => write(out, &cells, |value| value == [1]),
                ColumnWriter::Int32ColumnWriter(out) => {
                    write(out, &cells, |value| i32::from_le_bytes(sized(value)))
                }
                ColumnWriter::Int64ColumnWriter(out) => {
                    write(out, &cells, |value| i64::from_le_bytes(sized(value)))
                }
                ColumnWriter::FloatColumnWriter(out) => {
                    write(out, &cells, |value| f32::from_le_bytes(sized(value)))
                }
                ColumnWriter::DoubleColumnWriter(out) => {
                    write(out, &cells, |value| f64::from_le_bytes(sized(value)))
                }
                // Copy the value, because a slice in the file's statistics would keep the whole column in memory.
                ColumnWriter::ByteArrayColumnWriter(out) => write(out, &cells, |value| value.to_vec().into()),
                _ => Err(ParquetError::General("no schema has such a column".to_owned())),
            }?;
            column.close()?;
        }

        self.bytes = 0;
        group.close().map(drop)
    }
}

impl FileWriter for Writer {
    fn push(&mut self, mut row: &[u8]) -> Result<()> {
        if self.bytes >= ROW_GROUP_BYTES {
            self.end_row_group().map_err(unwritable)?;
        }
        while let Some((&[low, high, repetition, definition, nulls], rest)) = row.split_first_chunk() {
            row = rest;
            let value = if nulls == 0 { next_frame(&mut row) } else { None };
            let first = usize::from(u16::from_le_bytes([low, high]));
            for column in &mut self.columns[first..first + usize::from(nulls.max(1))] {
                self.bytes += column.push(repetition, definition, value);
            }
        }
        Ok(())
    }

    fn take(&mut self) -> Vec<u8> {
        std::mem::take(self.file.inner_mut())
    }

    fn finish(mut self: Box<Self>) -> Result<Vec<u8>> {
        self.end_row_group().map_err(unwritable)?;
        self.file.into_inner().map_err(unwritable)
    }
}

fn write<T: DataType>(
    out: &mut ColumnWriterImpl<'_, T>,
    cells: &Column,
    decode: impl Fn(&[u8]) -> T::T,
) -> Result<(), ParquetError> {
    let present = out.get_descriptor().max_def_level();
    let mut values = Vec::new();
    let mut definitions = Vec::new();
    let mut repetitions = Vec::new();
    let mut frames = &cells.values[..];
    let levels = cells
        .runs
        .iter()
        .flat_map(|run| std::iter::repeat_n(run, run.length.into()));

    for Run {
        repetition,
        definition,
        ..
    } in levels
    {
        // Flush only at a row boundary, because each `write_batch` must begin with a new row.
        if *repetition == 0 && definitions.len() >= CELLS_AT_ONCE {
            out.write_batch(&values, Some(&definitions), Some(&repetitions))?;
            values.clear();
            definitions.clear();
            repetitions.clear();
        }
        repetitions.push(i16::from(*repetition));
        definitions.push(i16::from(*definition));
        if i16::from(*definition) == present {
            values.push(decode(
                next_frame(&mut frames).expect("a cell that is not null has a value"),
            ));
        }
    }

    out.write_batch(&values, Some(&definitions), Some(&repetitions))
        .map(drop)
}

fn sized<const N: usize>(value: &[u8]) -> [u8; N] {
    value.try_into().expect("a value was checked against its column")
}

#[cfg(test)]
mod tests {
    use parquet::file::reader::{FileReader, SerializedFileReader};
    use parquet::record::Field;
    use towpath_connect::{Schema, SchemaBuilder, Struct, Type, Value};

    use super::*;

    #[test]
    fn mostly_null_rows_are_encoded_compactly_in_one_row_group() {
        // Use more columns than one cell's null count (255) can cover.
        let columns = 300;
        let rows = 8000;
        let field = |schema: SchemaBuilder, n| schema.field(format!("c{n}"), Schema::optional(Type::Int32));
        let schema = (0..columns)
            .fold(SchemaBuilder::new_struct(), field)
            .build()
            .unwrap();
        let options = Options {
            codec: Compression::UNCOMPRESSED,
            precision: 38,
            allows_optional_map_keys: false,
        };
        let table = Table::new(Some(&schema), None, options).unwrap();
        let mut writer = writer(&table).unwrap();
        for n in 0..rows {
            let mut values = vec![Value::Null; columns];
            values[n % columns] = Value::Int32(7);
            let value = Struct::of(Arc::clone(&schema), values).unwrap();
            let mut row = Vec::new();
            table.shred(&Value::Struct(value), &mut row).unwrap();
            assert!(row.len() < 40, "{} bytes", row.len());
            writer.push(&row).unwrap();
        }

        let file = SerializedFileReader::new(bytes::Bytes::from(writer.finish().unwrap())).unwrap();
        assert_eq!(file.num_row_groups(), 1);
        assert_eq!(
            usize::try_from(file.metadata().file_metadata().num_rows()),
            Ok(rows)
        );
        for (n, row) in file.get_row_iter(None).unwrap().take(2 * columns).enumerate() {
            let row = row.unwrap();
            let filled = row.get_column_iter().filter(|(_, field)| **field != Field::Null);
            assert_eq!(
                filled.collect::<Vec<_>>(),
                [(&format!("c{}", n % columns), &Field::Int(7))]
            );
        }
    }
}
