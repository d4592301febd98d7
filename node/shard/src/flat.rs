//! A flat encoding: little-endian numbers of fixed width, and byte strings with a length prefix.
//!
//! The reader returns slices without copying. It checks every length against the remaining bytes.

use bytes::{Buf, Bytes};

use crate::error::ShardStateError;

/// Appends values to a buffer.
pub(crate) trait Write {
    fn u8(&mut self, value: u8);
    fn u16(&mut self, value: u16);
    fn u32(&mut self, value: u32);
    fn u64(&mut self, value: u64);
    /// Appends a 16-bit length and the bytes.
    fn short(&mut self, bytes: &[u8]);
    /// Appends a 32-bit length and the bytes.
    fn long(&mut self, bytes: &[u8]);
}

impl Write for Vec<u8> {
    fn u8(&mut self, value: u8) {
        self.push(value);
    }

    fn u16(&mut self, value: u16) {
        self.extend_from_slice(&value.to_le_bytes());
    }

    fn u32(&mut self, value: u32) {
        self.extend_from_slice(&value.to_le_bytes());
    }

    fn u64(&mut self, value: u64) {
        self.extend_from_slice(&value.to_le_bytes());
    }

    fn short(&mut self, bytes: &[u8]) {
        self.u16(u16::try_from(bytes.len()).expect("the writer keeps to the limits of its format"));
        self.extend_from_slice(bytes);
    }

    fn long(&mut self, bytes: &[u8]) {
        self.u32(u32::try_from(bytes.len()).expect("the writer keeps to the limits of its format"));
        self.extend_from_slice(bytes);
    }
}

/// Reads values from the front of a buffer.
#[derive(Debug)]
pub(crate) struct Reader {
    rest: Bytes,
    what: &'static str,
}

impl Reader {
    /// Creates a reader. Errors use `what` as the name of the content.
    pub(crate) const fn new(bytes: Bytes, what: &'static str) -> Self {
        Self { rest: bytes, what }
    }

    /// The error for malformed content.
    pub(crate) const fn malformed(&self) -> ShardStateError {
        ShardStateError::Malformed { what: self.what }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The number of bytes that remain.
    pub(crate) const fn remaining(&self) -> usize {
        self.rest.len()
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result<Bytes, ShardStateError> {
        if bytes > self.rest.len() {
            return Err(self.malformed());
        }
        Ok(self.rest.split_to(bytes))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], ShardStateError> {
        let bytes = self.rest.first_chunk::<N>().copied().ok_or_else(|| self.malformed())?;
        self.rest.advance(N);
        Ok(bytes)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, ShardStateError> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, ShardStateError> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, ShardStateError> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, ShardStateError> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn short(&mut self) -> Result<Bytes, ShardStateError> {
        let length = self.u16()?;
        self.take(usize::from(length))
    }

    pub(crate) fn long(&mut self) -> Result<Bytes, ShardStateError> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    pub(crate) fn text(&mut self, bytes: Bytes) -> Result<String, ShardStateError> {
        String::from_utf8(bytes.into()).map_err(|_| self.malformed())
    }

    /// Reads a byte that must be 0 or 1.
    pub(crate) fn flag(&mut self) -> Result<bool, ShardStateError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.malformed()),
        }
    }

    /// Checks the first byte of a record: the version of its encoding.
    pub(crate) fn version(&mut self, version: u8) -> Result<(), ShardStateError> {
        if self.u8()? == version { Ok(()) } else { Err(self.malformed()) }
    }

    /// Returns all remaining bytes.
    pub(crate) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    /// Checks that no bytes remain.
    pub(crate) fn end(&self) -> Result<(), ShardStateError> {
        if self.is_empty() { Ok(()) } else { Err(self.malformed()) }
    }
}
