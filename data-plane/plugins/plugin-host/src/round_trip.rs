//! A blocking connection for transforms and converters, which the runtime calls without awaiting.

use std::io::Write;

use bytes::BytesMut;
use towpath_connect::error::{Chain, Interruption};
use towpath_connect::{ConnectorError, Result};

use crate::blocking::YieldingStream;
use crate::link::{self, Frame, LinkError};
use crate::process::{Exit, Host};
use crate::records::{SinkRecordWriter, SourceRecordReader};

#[derive(Debug)]
pub(crate) struct RoundTrips {
    stream: YieldingStream,
    exit: Exit,
    pub(crate) writer: SinkRecordWriter,
    pub(crate) reader: SourceRecordReader,
    /// The frames that the next exchange sends.
    pub(crate) outgoing: BytesMut,
}

impl RoundTrips {
    pub(crate) fn open(host: &Host, writer: SinkRecordWriter) -> Result<Self> {
        let (stream, exit) = host
            .open_blocking()
            .map_err(|cause| unreachable_process(&cause))?;
        Ok(Self {
            stream: YieldingStream::new(stream).map_err(|cause| unreachable_process(&cause))?,
            exit,
            writer,
            reader: SourceRecordReader::default(),
            outgoing: BytesMut::new(),
        })
    }

    /// Sends the queued frames, if any, and returns the next frame.
    pub(crate) fn exchange(&mut self) -> Result<Frame, LinkError> {
        self.write_and_read().map_err(|error| self.exit.explain(error))
    }

    fn write_and_read(&mut self) -> Result<Frame, LinkError> {
        self.stream.write_all(&self.outgoing)?;
        self.outgoing.clear();
        link::read(&mut self.stream)
    }
}

/// Returns an error that restarts the task from its committed offsets. The error's kind prevents `errors.tolerance=all`
/// from skipping the record.
pub(crate) fn unreachable_process(cause: &(dyn std::error::Error + Send + Sync + 'static)) -> ConnectorError {
    ConnectorError::bug("the process that runs the plugin is not ready")
        .with_source(Interruption(Chain(cause).to_string()))
}

/// The error for a request that has failed on a second connection too.
pub(crate) fn fails_again(cause: LinkError) -> ConnectorError {
    let message = match cause {
        LinkError::Exited(_) => {
            "the process that runs the plugin exited on a request that had already failed once; `kcctl logs` may show why"
        }
        LinkError::Ended | LinkError::Broken(_) => {
            "the plugin closed its connection instead of responding, also when the request was repeated; `kcctl logs` \
             may show why"
        }
        LinkError::Malformed(_) => "the plugin's response is invalid, also when the request was repeated",
    };
    ConnectorError::bug(message).with_source(cause)
}
