//! The parts of an HTTP message, in a form that does not depend on the protocol of either side.
//!
//! A head is written to a [`FieldSink`]. A body is a sequence of [`BodyPart`]s. Each part keeps the form in which it
//! arrived, and is converted only if the receiver uses the other protocol.

use std::borrow::Cow;

use balancer_http1::{BodyRanges, write_field};
use bytes::{Bytes, BytesMut};
use http::HeaderMap;

mod http2;
mod sink;

#[cfg(test)]
mod tests;

pub use http2::Http2Fields;
pub use sink::{FieldSink, split_lines};

/// The next part of a body.
pub enum BodyPart<'a> {
    /// Data, which may be empty.
    Data {
        /// The data, without framing.
        data: Data<'a>,
        /// Whether the body ends here, without trailers.
        is_last: bool,
    },
    /// The trailers, which end the body. Never empty.
    Trailers(Trailers<'a>),
}

impl BodyPart<'_> {
    /// Whether the body ends with this part.
    #[inline]
    pub fn is_last(&self) -> bool {
        !matches!(self, BodyPart::Data { is_last: false, .. })
    }
}

/// Body data without framing.
pub enum Data<'a> {
    /// Ranges of a read buffer.
    Ranges(&'a [u8], &'a BodyRanges),
    /// A buffer that can be passed on without a copy.
    Shared(Bytes),
}

impl Data<'_> {
    /// Returns the number of bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Data::Ranges(_, ranges) => ranges.len(),
            Data::Shared(bytes) => bytes.len(),
        }
    }

    /// Passes the data to `f` in at most [`balancer_http1::PIECES_MAX`] slices.
    #[inline]
    pub fn for_each_slice<'s>(&'s self, mut f: impl FnMut(&'s [u8])) {
        match self {
            Data::Ranges(input, ranges) => ranges.iter().for_each(|range| f(&input[range])),
            Data::Shared(bytes) => f(bytes),
        }
    }

    /// Returns the data as one buffer.
    pub fn into_bytes(self) -> Bytes {
        if let Data::Shared(bytes) = self {
            return bytes;
        }
        let mut bytes = BytesMut::with_capacity(self.len());
        self.for_each_slice(|slice| bytes.extend_from_slice(slice));
        bytes.freeze()
    }
}

/// A validated trailer section, which may be empty.
#[derive(Clone, Debug)]
pub enum Trailers<'a> {
    /// Header lines, each with its line ending.
    Lines(Cow<'a, [u8]>),
    /// The fields of an HTTP/2 frame.
    Map(Cow<'a, HeaderMap>),
}

impl<'a> Trailers<'a> {
    /// No trailers.
    pub const NONE: Trailers<'static> = Trailers::Lines(Cow::Borrowed(b""));

    /// Borrows header lines.
    #[inline]
    pub fn of_lines(lines: &'a [u8]) -> Trailers<'a> {
        Trailers::Lines(Cow::Borrowed(lines))
    }

    /// Whether there are no fields.
    #[inline]
    pub fn is_empty(&self) -> bool {
        match self {
            Trailers::Lines(lines) => lines.is_empty(),
            Trailers::Map(map) => map.is_empty(),
        }
    }

    /// Returns the fields for HTTP/1.
    pub fn lines(&self) -> Cow<'_, [u8]> {
        match self {
            Trailers::Lines(lines) => Cow::Borrowed(lines),
            Trailers::Map(map) => {
                let mut lines = Vec::new();
                for (name, value) in map.iter() {
                    write_field(&mut lines, name.as_str().as_bytes(), value.as_bytes());
                }
                Cow::Owned(lines)
            }
        }
    }

    /// Returns the fields for HTTP/2, or `None` if one is not valid there.
    pub fn into_map(self) -> Option<HeaderMap> {
        match self {
            Trailers::Lines(lines) => {
                let mut fields = Http2Fields::with_capacity(0, lines.len());
                fields.add_lines(&lines);
                fields.into_map()
            }
            Trailers::Map(map) => Some(map.into_owned()),
        }
    }

    /// Copies the fields if they are borrowed.
    pub fn into_owned(self) -> Trailers<'static> {
        match self {
            Trailers::Lines(lines) => Trailers::Lines(Cow::Owned(lines.into_owned())),
            Trailers::Map(map) => Trailers::Map(Cow::Owned(map.into_owned())),
        }
    }
}

/// Iterates over the names and values of `map`.
pub fn fields_of(map: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    map.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()))
}
