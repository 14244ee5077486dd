//! Differential checks for tests and the fuzzer. They compare the codec on whole input, the codec on split input, and a
//! maximally lenient reference parser.

use std::fmt::Write as _;

use http::Method;

use crate::body::{BodyDecoder, BodyRanges, Framing};
use crate::head::{Request, Response};
use crate::lines::HeadScanner;
use crate::malformed::Malformed;
use crate::requests::{Event, RequestDecoder};

/// The head size limit in these checks.
pub const HEAD_BYTES_MAX: usize = 4096;

/// Decodes `bytes` and summarises each request, its body and the final state. `…` means that more input is needed, and
/// `closed` that the rest is ignored.
pub fn summarize(bytes: &[u8]) -> String {
    summarize_reads(&[bytes])
}

/// Like [`summarize`], with the input split into several reads.
pub fn summarize_reads(arrivals: &[&[u8]]) -> String {
    let mut requests = RequestDecoder::new(HEAD_BYTES_MAX);
    let (mut request, mut pieces) = (Request::default(), BodyRanges::default());
    let (mut out, mut input, mut body) = (String::new(), Vec::new(), Vec::new());
    for arrival in arrivals {
        input.extend_from_slice(arrival);
        loop {
            let (consumed, event) = match requests.advance(&input, &mut request, &mut pieces) {
                Ok(step) => step,
                Err(why) => return format!("{out}{} {why}", why.status().as_u16()),
            };
            match event {
                Event::Head => describe(&request, &mut out),
                Event::Data => pieces.iter().for_each(|place| body.extend_from_slice(&input[place])),
                Event::End => {
                    let _ = write!(out, "{:?}", String::from_utf8_lossy(&std::mem::take(&mut body)));
                    out.push_str("; ");
                }
                Event::More | Event::Closed => {}
            }
            if let (Event::Data, Some(done)) = (event, requests.body().filter(|b| b.is_done()))
                && !done.trailer().is_empty()
            {
                let _ = write!(out, "{:?} then ", String::from_utf8_lossy(done.trailer()));
            }
            input.drain(..consumed);
            match event {
                Event::Closed => return out + "closed",
                Event::More => break,
                Event::Head | Event::Data | Event::End => {}
            }
        }
    }
    match requests.body().is_none() && input.is_empty() {
        true => out.trim_end_matches("; ").to_owned(),
        false => out + "…",
    }
}

fn describe(request: &Request, out: &mut String) {
    let host = String::from_utf8_lossy(request.host().unwrap_or(b"-")).into_owned();
    let _ = write!(out, "{} {} @{host} ", request.method, request.target());
    let _ = match request.framing {
        Framing::Empty => Ok(()),
        Framing::Length(n) => write!(out, "{n} "),
        Framing::Chunked => write!(out, "chunked "),
        Framing::UntilClose => write!(out, "until close "),
    };
    if !request.keep_alive {
        out.push_str("last ");
    }
    if request.expects_continue {
        out.push_str("waits ");
    }
    if let Some(protocol) = request.upgrade() {
        let _ = write!(out, "upgrade={} ", String::from_utf8_lossy(protocol));
    }
}

/// A response, decoded as far as the input allows.
#[derive(Default)]
pub struct Received {
    lines: HeadScanner,
    response: Response,
    /// Set once the head is complete.
    body: Option<BodyDecoder>,
    data: Vec<u8>,
    /// An incomplete head, or the bytes after the body.
    left: Vec<u8>,
    refused: Option<Malformed>,
}

impl Received {
    /// Decodes the response to a `method` request from several reads.
    pub fn of(arrivals: &[&[u8]], method: &Method) -> Received {
        let mut received = Received::default();
        for bytes in arrivals {
            if let Err(why) = received.take(bytes, method) {
                // Discard the body, because the amount decoded before an error depends on how the input was split.
                return Received { refused: Some(why), body: None, data: Vec::new(), ..received };
            }
        }
        received
    }

    /// Summarises the response. `…` means that more input is needed.
    pub fn summarize(&self) -> String {
        let end = match self.refused {
            Some(why) => why.to_string(),
            None if !self.is_whole() => "…".to_owned(),
            None if !self.left.is_empty() => format!("{} bytes too many", self.left.len()),
            None => String::new(),
        };
        let Some(framing) = self.response.framing else { return end };
        let reason = String::from_utf8_lossy(self.response.reason());
        let keep = if self.response.keep_alive { "keep" } else { "last" };
        let head = format!("{} {reason:?} {framing:?} {keep}", self.response.status.as_u16());
        if end.is_empty() { head } else { format!("{head}; {end}") }
    }

    /// Returns the summary, the body and the trailer section.
    fn all(&self) -> (String, &[u8], &[u8]) {
        (self.summarize(), &self.data, self.body.as_ref().map(BodyDecoder::trailer).unwrap_or_default())
    }

    fn is_whole(&self) -> bool {
        self.body.as_ref().is_some_and(|body| body.is_done() || body.ends_with_connection())
    }

    fn take(&mut self, bytes: &[u8], method: &Method) -> Result<(), Malformed> {
        self.left.extend_from_slice(bytes);
        if self.body.is_none() {
            let Some(place) = self.lines.scan(&self.left, HEAD_BYTES_MAX)? else { return Ok(()) };
            self.response.parse(&self.left[place.clone()], method)?;
            self.left.drain(..place.end);
            self.body = self.response.framing.map(BodyDecoder::new);
        }
        let mut pieces = BodyRanges::default();
        while let Some(body) = self.body.as_mut().filter(|body| !body.is_done())
            && !self.left.is_empty()
        {
            pieces.clear();
            let taken = body.decode(&self.left, &mut pieces)?;
            pieces.iter().for_each(|place| self.data.extend_from_slice(&self.left[place]));
            self.left.drain(..taken);
        }
        Ok(())
    }
}

/// Parses one message leniently: it uses the first length or coding and accepts any line ending. Without either, a
/// response extends to the end of the input and a request has no body. Returns the body and the remaining input.
fn parse_leniently(bytes: &[u8], is_response: bool) -> Option<(Vec<u8>, &[u8])> {
    let text: String = bytes.iter().map(|&b| if b.is_ascii() { b as char } else { '?' }).collect();
    let end = ["\r\n\r\n", "\n\n", "\n\r\n"]
        .iter()
        .filter_map(|mark| text.find(mark).map(|at| at + mark.len()))
        .min()?;
    let head = text[..end].to_ascii_lowercase();
    let mut rest = &bytes[end..];
    let value = |name: &str| {
        let mut fields = head.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(n, _)| n.trim().replace('_', "-") == name).map(|(_, value)| value.trim().to_owned())
    };
    if value("transfer-encoding").is_some_and(|v| v.contains("chunked")) {
        let mut body = Vec::new();
        loop {
            let line = rest.iter().position(|&b| b == b'\n')?;
            let size: String =
                rest[..line].iter().map(|&b| char::from(b)).take_while(char::is_ascii_hexdigit).collect();
            let size = usize::from_str_radix(&size, 16).ok()?;
            rest = &rest[line + 1..];
            if size == 0 {
                let mut line = Vec::new();
                while !line.trim_ascii().is_empty() || line.is_empty() {
                    let end = rest.iter().position(|&b| b == b'\n')?;
                    line = rest[..=end].to_vec();
                    rest = &rest[end + 1..];
                }
                return Some((body, rest));
            }
            body.extend_from_slice(rest.get(..size)?);
            rest = rest.get(size..)?.strip_prefix(b"\r\n")?;
        }
    }
    let default_length = if is_response { rest.len() } else { 0 };
    let length = value("content-length").map_or(Some(default_length), |v| v.parse().ok())?;
    Some((rest.get(..length)?.to_vec(), &rest[length..]))
}

/// Panics if splitting the input at `cut` changes the result, or if the lenient parser finds a different body or end
/// for the first request.
pub fn check_requests(bytes: &[u8], cut: usize) {
    let (before, after) = bytes.split_at(cut.min(bytes.len()));
    assert_eq!(
        summarize_reads(&[before, after]),
        summarize(bytes),
        "cut at {cut}: {:?}",
        String::from_utf8_lossy(bytes)
    );
    if let Some((body, left)) = first(bytes) {
        compare(bytes, false, (&body, left));
    }
}

/// Like [`check_requests`], for the response to a GET.
pub fn check_response(bytes: &[u8], cut: usize) {
    let (before, after) = bytes.split_at(cut.min(bytes.len()));
    let whole = Received::of(&[bytes], &Method::GET);
    let parts = Received::of(&[before, after], &Method::GET);
    assert_eq!(parts.all(), whole.all(), "cut at {cut}: {:?}", String::from_utf8_lossy(bytes));
    // Skip responses that have no body regardless of their fields. If bytes follow one, its connection is not reused.
    if whole.is_whole() && whole.response.framing != Some(Framing::Empty) {
        compare(bytes, true, (&whole.data, &whole.left));
    }
}

/// Panics if the lenient parser finds a different body or remainder than `ours`.
fn compare(bytes: &[u8], is_response: bool, ours: (&[u8], &[u8])) {
    let start = bytes.iter().position(|b| !b"\r\n".contains(b)).unwrap_or_default();
    let (body, left) = parse_leniently(&bytes[start..], is_response).expect("the message should be complete");
    assert_eq!(ours, (body.as_slice(), left), "{:?}", String::from_utf8_lossy(bytes));
}

/// Returns the body of the first request and the remaining input, if that request is complete.
fn first(bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut requests = RequestDecoder::new(HEAD_BYTES_MAX);
    let (mut request, mut pieces) = (Request::default(), BodyRanges::default());
    let (mut rest, mut body) = (bytes, Vec::new());
    loop {
        let (consumed, event) = requests.advance(rest, &mut request, &mut pieces).ok()?;
        pieces.iter().for_each(|place| body.extend_from_slice(&rest[place]));
        rest = &rest[consumed..];
        match event {
            Event::End => return Some((body, rest)),
            Event::More | Event::Closed => return None,
            Event::Head | Event::Data => {}
        }
    }
}
