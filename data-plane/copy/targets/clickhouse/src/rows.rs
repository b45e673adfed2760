//! Reads a query's result one row at a time, in RowBinary.

use bytes::{Buf, Bytes, BytesMut};
use reqwest::Response;
use towpath_copy::cells::Cell;

use crate::client::{Client, Request};
use crate::errors::RequestError;
use crate::sql::list;
use crate::values::ColumnType;

/// The first byte of each row. It tells a row from the error text that the server can send after status 200.
const ROW_START: u8 = 1;

pub(crate) struct Rows {
    response: Response,
    types: Vec<ColumnType>,
    received: BytesMut,
    /// The buffers of [`Self::next_cells`], which are reused between rows.
    cells: Vec<u8>,
    text: Vec<u8>,
}

impl Rows {
    /// Selects `columns`, which are expressions with their types. `source` is the query's text after `FROM`.
    pub(crate) async fn select(
        client: &Client,
        columns: &[(String, ColumnType)],
        source: &str,
    ) -> Result<Self, RequestError> {
        Self::send(client, columns, Self::request(columns, source)).await
    }

    /// Returns the request that [`Self::select`] sends.
    pub(crate) fn request(columns: &[(String, ColumnType)], source: &str) -> Request {
        // Cast each column, so that the result stays readable if someone has changed a column's type.
        let casts = columns
            .iter()
            .map(|(column, own)| format!("CAST({column} AS {own})"));
        let selected = list(std::iter::once(format!("toUInt8({ROW_START})")).chain(casts));
        format!("SELECT {selected} FROM {source} FORMAT RowBinary").into()
    }

    pub(crate) async fn send(
        client: &Client,
        columns: &[(String, ColumnType)],
        request: Request,
    ) -> Result<Self, RequestError> {
        Ok(Self {
            response: client.send(request).await?,
            types: columns.iter().map(|(_, own)| *own).collect(),
            received: BytesMut::new(),
            cells: Vec::new(),
            text: Vec::new(),
        })
    }

    /// Returns the next row in RowBinary, or `None` at the end of a complete response.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, RequestError> {
        loop {
            if let Some((start, mut rest)) = self.received.split_first() {
                if *start != ROW_START {
                    return Err(RequestError::from_response(200, &String::from_utf8_lossy(rest)));
                }
                if self.types.iter().all(|own| own.split(&mut rest).is_some()) {
                    let mut row = self.received.split_to(self.received.len() - rest.len());
                    row.advance(1);
                    return Ok(Some(row.freeze()));
                }
            }
            match self.response.chunk().await? {
                Some(chunk) => self.received.extend_from_slice(&chunk),
                None if self.received.is_empty() => return Ok(None),
                None => return Err(RequestError::malformed()),
            }
        }
    }

    /// Returns the next row as the stream's encoded cells.
    pub(crate) async fn next_cells(&mut self) -> Result<Option<&[u8]>, RequestError> {
        let Some(row) = self.next().await? else {
            return Ok(None);
        };
        let mut rest = &*row;
        self.cells.clear();
        for own in &self.types {
            let Some(value) = own.split(&mut rest).flatten() else {
                Cell::Null.write(&mut self.cells);
                continue;
            };
            self.text.clear();
            own.scalar
                .decode(value, &mut self.text)
                .ok_or_else(RequestError::malformed)?;
            Cell::Value(&self.text).write(&mut self.cells);
        }
        Ok(Some(&self.cells))
    }
}
