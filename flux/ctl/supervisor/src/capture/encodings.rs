//! Undoes the escapes with which programs print text, so that a secret is found however a library has encoded it.

/// Reads the escape at the start of a text. Returns its length and what it stands for.
type Reader = fn(&str) -> Option<(usize, Vec<u8>)>;

/// The characters that start the escapes of each encoding, and its reader.
const ENCODINGS: [(&[char], Reader); 4] =
    [(&['%'], percent), (&['%', '+'], form), (&['\\'], backslash), (&['&'], entity)];

/// The longest character reference of HTML that is decoded, as in `&#x10FFFF;`.
const ENTITY_BYTES_MAX: usize = 10;

/// A text without its escapes.
pub(super) struct Decoded {
    pub bytes: Vec<u8>,
    /// For each byte and for the end, the position in the original text of the character or escape that it comes from.
    origins: Vec<usize>,
}

impl Decoded {
    /// Returns the part of the original text from which the bytes `from..to` come.
    pub fn origin(&self, from: usize, to: usize) -> (usize, usize) {
        (self.origins[from], self.origins[to])
    }
}

/// Returns `text` as each encoding reads it, where that differs from `text`.
pub(super) fn decodings(text: &str) -> impl Iterator<Item = Decoded> {
    let present = ENCODINGS.into_iter().filter(|(starts, _)| text.contains(*starts));
    present.map(|(starts, read)| decode(text, starts, read)).filter(|it| it.bytes != text.as_bytes())
}

fn decode(text: &str, starts: &[char], read: Reader) -> Decoded {
    let mut decoded = Decoded { bytes: Vec::new(), origins: Vec::new() };
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        let length = match starts.contains(&next).then(|| read(&text[at..])).flatten() {
            Some((length, bytes)) => {
                decoded.bytes.extend(bytes);
                length
            }
            None => {
                decoded.bytes.extend(&text.as_bytes()[at..at + next.len_utf8()]);
                next.len_utf8()
            }
        };
        decoded.origins.resize(decoded.bytes.len(), at);
        at += length;
    }
    decoded.origins.push(at);
    decoded
}

fn percent(text: &str) -> Option<(usize, Vec<u8>)> {
    Some((3, hex::decode(text.get(1..3)?).ok()?))
}

/// The encoding of forms, in which `+` is a space.
fn form(text: &str) -> Option<(usize, Vec<u8>)> {
    if text.starts_with('+') { Some((1, b" ".to_vec())) } else { percent(text) }
}

/// The escapes of JSON, and of strings in Python, Go, PHP and the shell.
fn backslash(text: &str) -> Option<(usize, Vec<u8>)> {
    let unit = |at: usize| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    match *text.as_bytes().get(1)? {
        b'u' => {
            let decoded = char::decode_utf16([unit(0)?].into_iter().chain(unit(6))).next()?.ok()?;
            Some((6 * decoded.len_utf16(), decoded.to_string().into_bytes()))
        }
        b'x' => Some((4, hex::decode(text.get(2..4)?).ok()?)),
        b't' => Some((2, b"\t".to_vec())),
        other => (other.is_ascii_punctuation() || other == b' ').then(|| (2, vec![other])),
    }
}

/// The character references of HTML and XML.
fn entity(text: &str) -> Option<(usize, Vec<u8>)> {
    let end = text.bytes().take(ENTITY_BYTES_MAX).position(|byte| byte == b';')?;
    let decoded = match &text[1..end] {
        "amp" => '&',
        "lt" => '<',
        "gt" => '>',
        "quot" => '"',
        "apos" => '\'',
        name => {
            let number = name.strip_prefix('#')?;
            let code =
                number.strip_prefix(['x', 'X']).map_or(number.parse(), |it| u32::from_str_radix(it, 16));
            char::from_u32(code.ok()?)?
        }
    };
    Some((end + 1, decoded.to_string().into_bytes()))
}
