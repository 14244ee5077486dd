//! Flood protection and size checks for downstream HTTP/2 frames.
//!
//! h2 bounds its memory use: streams, heads with their CONTINUATION frames, and resets of streams not yet accepted. It
//! does not bound the work caused by PING, SETTINGS, PRIORITY, empty DATA and resets of active streams (CVE-2019-9511
//! to 9518, CVE-2023-44487). Each costs the client nine bytes, but costs the balancer a reply or a cancelled request.
//!
//! Each such frame costs one credit. Credits accrue over time and with data sent to the client, because a client that
//! receives much data or many small messages legitimately sends more PING and WINDOW_UPDATE frames. When the credits
//! run out, the balancer stops reading, sends GOAWAY and closes the connection.
//!
//! h2 detects every invalid frame, but uses one error code for most of them. Frames with an invalid size or setting are
//! therefore caught here, and end the connection with the code that RFC 9113 specifies. HEADERS and DATA, which are
//! most of the traffic, are left to h2.

use std::time::Instant;

use h2::Reason;

/// Initial and maximum credits of a connection. Enough for a client to open and cancel a thousand streams.
const CREDITS_MAX: f64 = 2000.0;

/// Credits earned per second.
const CREDITS_PER_SECOND: f64 = 200.0;

/// Credits earned per byte sent to the client. A 17-byte PING acknowledgement must not pay for the next PING.
const CREDITS_PER_BYTE: f64 = 1.0 / 64.0;

/// Credits earned per fully sent piece of a response. Go gRPC clients update both windows and send a PING whenever any
/// data arrives and the previous PING was acknowledged.
const CREDITS_PER_PIECE: f64 = 3.0;

/// Length of the client connection preface.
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

/// Frame flags. ACK and END_STREAM use the same bit.
const ACK: u8 = 0x1;
const END_STREAM: u8 = 0x1;
const PADDED: u8 = 0x8;

/// The identifier of SETTINGS_INITIAL_WINDOW_SIZE.
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

/// A padded DATA frame longer than this must contain data.
const PADDED_BYTES_MAX: usize = 256;

/// The reason why the balancer stopped reading a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionError {
    /// The client ran out of credits for control frames and empty frames.
    #[error("too many control or empty frames")]
    Flood,
    /// An invalid frame, with the error code for the GOAWAY.
    #[error("invalid frame: {0}")]
    Broken(Reason),
}

/// Scans the incoming frames of a connection and tracks its credits.
#[derive(Debug)]
pub struct Frames {
    /// Remaining bytes of the preface or payload to skip.
    skip: usize,
    /// Remaining settings in the current SETTINGS frame.
    settings: usize,
    /// The partly received frame header or setting.
    part: [u8; HEAD_BYTES],
    have: usize,
    credits: f64,
    credits_max: f64,
    at: Instant,
}

impl Frames {
    /// Creates the state for a connection opened at `now`.
    pub fn new(now: Instant) -> Frames {
        let part = [0; HEAD_BYTES];
        Frames {
            skip: PREFACE_BYTES,
            settings: 0,
            part,
            have: 0,
            credits: CREDITS_MAX,
            credits_max: CREDITS_MAX,
            at: now,
        }
    }

    /// Raises the credits, if necessary, so that the client can open and cancel `streams` streams at once.
    pub fn allow_streams(mut self, streams: u32) -> Frames {
        self.credits_max = CREDITS_MAX.max(2.0 * f64::from(streams));
        self.credits = self.credits_max;
        self
    }

    /// Scans `bytes`, received at `now`. Fails if the connection must be closed.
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

    /// Adds the credits for sent `bytes` and fully sent response `pieces`.
    pub fn sent(&mut self, bytes: usize, pieces: usize) {
        self.earn(bytes as f64 * CREDITS_PER_BYTE + pieces as f64 * CREDITS_PER_PIECE);
    }

    fn earn(&mut self, credits: f64) {
        self.credits = (self.credits + credits).min(self.credits_max);
    }

    /// Processes a complete frame header.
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

    /// Checks a complete setting. h2 reports the correct code for all other invalid settings.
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

/// Whether the payload length is valid for the frame type (RFC 9113 §6).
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
