//! Streaming JSON parsing and writing for converters and connectors, compatible with Jackson and without an
//! intermediate value tree.

mod base64_text;
mod cursor;
mod escape;
mod kind;
mod member_name;
mod number;
mod scalar;
mod scan;
pub mod schemaless;
mod text;
mod unescape;
mod value;
mod write;

pub use cursor::Cursor;
pub use kind::{Kind, ReadError, SyntaxError};
pub use number::Number;
pub use scalar::{plain_type, read_scalar};
pub use text::Text;
pub use value::{Format, MapFormat, Notation, Nulls, big_integer};
pub use write::DecimalFormat;
