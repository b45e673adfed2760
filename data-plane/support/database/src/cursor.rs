//! Reads the fields that the PostgreSQL and MySQL protocols have in common, with bounds checks.

/// Defines the methods of a `struct Cursor<'a>(&'a [u8])`, to which each client adds those of its protocol.
///
/// `$error` is an enum with `Truncated` and `TrailingBytes`, `$from_bytes` selects the byte order, and `$length` is the
/// type of the protocol's lengths.
#[macro_export]
macro_rules! cursor_methods {
    ($error:ident, $from_bytes:ident, $length:ty) => {
        #[inline]
        pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], $error> {
            let (head, rest) = self.0.split_first_chunk().ok_or($error::Truncated)?;
            self.0 = rest;
            Ok(*head)
        }

        #[inline]
        pub(crate) fn u8(&mut self) -> Result<u8, $error> {
            self.array().map(u8::$from_bytes)
        }

        #[inline]
        pub(crate) fn u16(&mut self) -> Result<u16, $error> {
            self.array().map(u16::$from_bytes)
        }

        #[inline]
        pub(crate) fn u32(&mut self) -> Result<u32, $error> {
            self.array().map(u32::$from_bytes)
        }

        #[inline]
        pub(crate) fn u64(&mut self) -> Result<u64, $error> {
            self.array().map(u64::$from_bytes)
        }

        #[inline]
        pub(crate) fn bytes(&mut self, length: $length) -> Result<&'a [u8], $error> {
            let parts = usize::try_from(length)
                .ok()
                .and_then(|length| self.0.split_at_checked(length));
            let (head, rest) = parts.ok_or($error::Truncated)?;
            self.0 = rest;
            Ok(head)
        }

        /// Reads up to a zero byte, and skips that byte.
        pub(crate) fn terminated(&mut self) -> Result<&'a [u8], $error> {
            let end = self.0.iter().position(|byte| *byte == 0);
            let (head, rest) = self.0.split_at(end.ok_or($error::Truncated)?);
            self.0 = &rest[1..];
            Ok(head)
        }

        /// Checks that everything has been read.
        #[inline]
        pub(crate) fn finish(&self) -> Result<(), $error> {
            if self.0.is_empty() {
                Ok(())
            } else {
                Err($error::TrailingBytes)
            }
        }
    };
}
