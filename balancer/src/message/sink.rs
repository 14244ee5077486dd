//! The destination of a head's fields, and its implementation for HTTP/1 text.

use balancer_http1::write_field;

/// Receives the fields of a head. Optional features read and edit the fields after they have been written, which keeps
/// those features out of the loop that every request runs. Names are compared without regard to case.
pub trait FieldSink {
    /// Appends a field whose value is the concatenation of `parts`.
    fn add_parts<'a>(&mut self, name: &[u8], parts: impl IntoIterator<Item = &'a [u8]>);

    /// Appends a field that describes an HTTP/1 connection or its framing. HTTP/2 omits it (RFC 9113 §8.2.2).
    fn add_hop_by_hop(&mut self, name: &[u8], value: &[u8]);

    /// Returns the values of the fields called `name`, in order.
    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]>;

    /// Removes the fields whose name satisfies `is_unwanted`.
    fn remove_if(&mut self, is_unwanted: impl Fn(&[u8]) -> bool);

    /// Appends a field.
    #[inline]
    fn add(&mut self, name: &[u8], value: &[u8]) {
        self.add_parts(name, [value]);
    }

    /// Appends `name: value` lines, each with its line ending.
    #[inline]
    fn add_lines(&mut self, lines: &[u8]) {
        if !lines.is_empty() {
            split_lines(lines).for_each(|(name, value)| self.add(name, value));
        }
    }

    /// Replaces all fields called `name` with one.
    fn set(&mut self, name: &str, value: &[u8]) {
        self.remove_if(|text| text.eq_ignore_ascii_case(name.as_bytes()));
        self.add(name.as_bytes(), value);
    }
}

/// An HTTP/1 head that does not have its final empty line yet.
impl FieldSink for Vec<u8> {
    #[inline]
    fn add_parts<'a>(&mut self, name: &[u8], parts: impl IntoIterator<Item = &'a [u8]>) {
        self.extend_from_slice(name);
        self.extend_from_slice(b": ");
        parts.into_iter().for_each(|part| self.extend_from_slice(part));
        self.extend_from_slice(b"\r\n");
    }

    #[inline(always)]
    fn add_hop_by_hop(&mut self, name: &[u8], value: &[u8]) {
        write_field(self, name, value);
    }

    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        let named = split_lines(self).filter(move |(text, _)| text.eq_ignore_ascii_case(name.as_bytes()));
        named.map(|(_, value)| value)
    }

    fn remove_if(&mut self, is_unwanted: impl Fn(&[u8]) -> bool) {
        let (mut kept, mut at) = (0, 0);
        while let Some(len) = memchr::memchr(b'\n', &self[at..]).map(|end| end + 1) {
            if !field(&self[at..at + len]).is_some_and(|(name, _)| is_unwanted(name)) {
                self.copy_within(at..at + len, kept);
                kept += len;
            }
            at += len;
        }
        self.truncate(kept);
    }

    #[inline(always)] // Most names are constants, so inlining avoids a call to copy them.
    fn add(&mut self, name: &[u8], value: &[u8]) {
        write_field(self, name, value);
    }

    #[inline]
    fn add_lines(&mut self, lines: &[u8]) {
        self.extend_from_slice(lines);
    }
}

/// Returns the name and value of each header line in `lines`.
pub fn split_lines(lines: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    lines.split_inclusive(|&b| b == b'\n').filter_map(field)
}

/// Splits a line into a name and a value. Returns `None` for a start line.
fn field(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let (name, value) = line.split_at(memchr::memchr(b':', line)?);
    (!name.contains(&b' ')).then(|| (name, value[1..].trim_ascii()))
}
