//! Reads and edits the header lines of a serialised head. Optional features use this after the head has been written,
//! which keeps them out of the loop that every request runs.

use balancer_http1::write_field;

/// Splits a line into a name and a value. Returns `None` for the start line and the final empty line.
fn field(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let (name, value) = line.split_at(memchr::memchr(b':', line)?);
    (!name.contains(&b' ')).then(|| (name, value[1..].trim_ascii()))
}

fn lines(head: &[u8]) -> impl Iterator<Item = &[u8]> {
    head.split_inclusive(|&b| b == b'\n')
}

/// Returns the values of the headers called `name`, in order.
pub fn values<'a>(head: &'a [u8], name: &str) -> impl Iterator<Item = &'a [u8]> {
    let fields = lines(head).filter_map(field);
    fields.filter(move |(text, _)| text.eq_ignore_ascii_case(name.as_bytes())).map(|(_, value)| value)
}

/// Removes the headers whose name satisfies `is_unwanted`.
pub fn remove(head: &mut Vec<u8>, is_unwanted: impl Fn(&[u8]) -> bool) {
    let kept: Vec<&[u8]> =
        lines(head).filter(|line| !field(line).is_some_and(|(name, _)| is_unwanted(name))).collect();
    *head = kept.concat();
}

/// Inserts a header before the final empty line.
pub fn append(head: &mut Vec<u8>, name: &str, value: &[u8]) {
    head.truncate(head.len().saturating_sub(2));
    write_field(head, name.as_bytes(), value);
    head.extend_from_slice(b"\r\n");
}

/// Replaces all headers called `name` with one.
pub fn set(head: &mut Vec<u8>, name: &str, value: &[u8]) {
    remove(head, |text| text.eq_ignore_ascii_case(name.as_bytes()));
    append(head, name, value);
}
