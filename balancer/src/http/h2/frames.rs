//! A count of frames that ask for nothing, and a look at what is broken. Pure.
//!
//! h2 bounds what it keeps: streams, heads and their CONTINUATIONs, resets of streams that nobody saw. What it does not
//! bound is work: PINGs, SETTINGS, PRIORITYs, empty DATA, resets of streams that are being served (CVE-2019-9511 to 9518,
//! CVE-2023-44487). Each costs the client nine bytes, and us an answer or a request cancelled.
//!
//! Each such frame costs a credit. Credits come with time, and with what is sent to the client: one that is sent much, or
//! many small pieces, has reason to measure its line and to open its windows often. Of a connection without credit nothing
//! more is read: it is told to go (GOAWAY), and ends.
//!
//! h2 finds every broken frame, but has one name for most of them. Those whose size or setting is wrong it never sees: they
//! end the connection with the error that RFC 9113 names. Heads and data, the most of what comes, are left to h2.

use std::time::Instant;

use h2::Reason;

/// Credits that a connection begins with, and can save. A client that opens a thousand streams and changes its mind on
/// each of them is within it.
const CREDITS_MAX: f64 = 2000.0;

/// Credits that come with time: each second.
const CREDITS_PER_SECOND: f64 = 200.0;

/// Credits that come with each byte that is sent to the client. An answer to a PING is 17 bytes, and must not pay for
/// the next one.
const CREDITS_PER_BYTE: f64 = 1.0 / 64.0;

/// Credits that come with each piece of a response, once the client is sent the end of it. gRPC's clients in Go open both
/// windows and send a PING whenever data has come and the PING before was answered, however little that is.
const CREDITS_PER_PIECE: f64 = 3.0;

/// `PRI * HTTP/2.0`, two empty lines and `SM` between them.
const PREFACE_BYTES: usize = 24;

const HEAD_BYTES: usize = 9;
const SETTING_BYTES: usize = 6;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

/// Flags; the first stands for the end of a stream, too.
const ACK: u8 = 0x1;
const END_STREAM: u8 = 0x1;
const PADDED: u8 = 0x8;

/// What a setting of this name begins with.
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

/// Data with as much padding as there can be is still data.
const PADDED_BYTES_MAX: usize = 256;

/// Why nothing more of a connection is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionError {
    /// Too many frames that ask for nothing.
    #[error("a flood of frames")]
    Flood,
    /// A frame that is an error of the connection, and which.
    #[error("a broken frame: {0}")]
    Broken(Reason),
}

/// Counts frames.
#[derive(Debug)]
pub struct Frames {
    /// Bytes that nobody looks at: the preface's, or a payload's.
    skip: usize,
    /// Settings that come before the next frame.
    settings: usize,
    /// What has come of a frame's head, or of a setting.
    part: [u8; HEAD_BYTES],
    have: usize,
    credits: f64,
    at: Instant,
}

impl Frames {
    /// A connection that begins at `now`.
    pub fn new(now: Instant) -> Frames {
        let part = [0; HEAD_BYTES];
        Frames { skip: PREFACE_BYTES, settings: 0, part, have: 0, credits: CREDITS_MAX, at: now }
    }

    /// `bytes` have come, by `now`. Fails if the connection may not go on.
    pub fn received(&mut self, mut bytes: &[u8], now: Instant) -> Result<(), ConnectionError> {
        let elapsed = now.saturating_duration_since(self.at).as_secs_f64();
        self.at = self.at.max(now);
        self.earn(elapsed * CREDITS_PER_SECOND);
        while !bytes.is_empty() {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            let whole = if self.settings > 0 { SETTING_BYTES } else { HEAD_BYTES };
            let taken = bytes.len().min(whole - self.have);
            self.part[self.have..self.have + taken].copy_from_slice(&bytes[..taken]);
            self.have += taken;
            bytes = &bytes[taken..];
            if self.have == whole {
                self.have = 0;
                if self.settings > 0 { self.setting()? } else { self.frame()? }
            }
        }
        if self.credits >= 0.0 { Ok(()) } else { Err(ConnectionError::Flood) }
    }

    /// So many bytes have been sent, and with them the ends of so many pieces of responses.
    pub fn sent(&mut self, bytes: usize, pieces: usize) {
        self.earn(bytes as f64 * CREDITS_PER_BYTE + pieces as f64 * CREDITS_PER_PIECE);
    }

    fn earn(&mut self, credits: f64) {
        self.credits = (self.credits + credits).min(CREDITS_MAX);
    }

    /// The head of a frame is there.
    fn frame(&mut self) -> Result<(), ConnectionError> {
        let [a, b, c, kind, flags, ..] = self.part;
        let payload = u32::from_be_bytes([0, a, b, c]) as usize;
        if !is_free(kind, flags, payload) {
            self.credits -= 1.0;
            if !is_sized(kind, flags, payload) {
                return Err(ConnectionError::Broken(Reason::FRAME_SIZE_ERROR));
            }
        }
        match kind {
            SETTINGS => self.settings = payload / SETTING_BYTES,
            _ => self.skip = payload,
        }
        Ok(())
    }

    /// A setting is there. Whatever else may be wrong with one has the name that h2 gives it.
    fn setting(&mut self) -> Result<(), ConnectionError> {
        self.settings -= 1;
        let is_beyond = self.part[..2] == INITIAL_WINDOW_SIZE && self.part[2] > 0x7f;
        if is_beyond { Err(ConnectionError::Broken(Reason::FLOW_CONTROL_ERROR)) } else { Ok(()) }
    }
}

/// Whether a frame costs no credit.
fn is_free(kind: u8, flags: u8, payload: usize) -> bool {
    let is_padding = flags & PADDED != 0 && payload <= PADDED_BYTES_MAX;
    match kind {
        DATA => flags & END_STREAM != 0 || payload > 0 && !is_padding,
        // Streams and heads are bounded by h2.
        HEADERS | CONTINUATION => true,
        _ => false,
    }
}

/// Whether a frame is as long as one of its kind has to be (RFC 9113 §6).
fn is_sized(kind: u8, flags: u8, payload: usize) -> bool {
    match kind {
        PRIORITY => payload == 5,
        RST_STREAM | WINDOW_UPDATE => payload == 4,
        SETTINGS if flags & ACK != 0 => payload == 0,
        SETTINGS => payload.is_multiple_of(SETTING_BYTES),
        PING => payload == 8,
        GOAWAY => payload >= 8,
        _ => true,
    }
}
