//! The streaming encoders of one worker. Their state is large, so it is reused, and their number is limited.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use flate2::{Compress, Crc, FlushCompress, Status};
use flux_routes::compression::Encoding;
use zstd::stream::raw::{self, CParameter, InBuffer, Operation, OutBuffer};

use crate::telemetry::metrics::CompressionMetrics;

/// Higher levels take much more CPU time for slightly smaller text.
const ZSTD_LEVEL: i32 = 3;
const GZIP_LEVEL: u32 = 4;

/// A window of 256 KiB keeps a zstd encoder at about 1 MiB.
const ZSTD_WINDOW_LOG: u32 = 18;

/// The maximum number of responses that a worker compresses at once, and of unused encoders that it keeps.
pub const OPEN_MAX: usize = 64;
const IDLE_MAX: usize = 8;

/// The free space that the output has before each step.
const OUTPUT_STEP_BYTES: usize = 16 * 1024;

/// A gzip header without a name or a time (RFC 1952 §2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// The end of the empty block with which deflate flushes.
const SYNC_MARKER: [u8; 4] = [0, 0, 0xff, 0xff];

enum Codec {
    Zstd(raw::Encoder<'static>),
    Gzip(Compress, Crc),
}

/// What follows the input of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// More input. The encoder may hold some back.
    Continue,
    /// A pause. The output so far must decode to all of the input so far.
    Flush,
    /// The end of the body.
    Finish,
}

impl Codec {
    fn new(encoding: Encoding) -> io::Result<Codec> {
        match encoding {
            Encoding::Gzip => {
                Ok(Codec::Gzip(Compress::new(flate2::Compression::new(GZIP_LEVEL), false), Crc::new()))
            }
            Encoding::Zstd => {
                let mut encoder = raw::Encoder::new(ZSTD_LEVEL)?;
                encoder.set_parameter(CParameter::WindowLog(ZSTD_WINDOW_LOG))?;
                Ok(Codec::Zstd(encoder))
            }
        }
    }

    fn encoding(&self) -> Encoding {
        match self {
            Codec::Zstd(_) => Encoding::Zstd,
            Codec::Gzip(..) => Encoding::Gzip,
        }
    }

    /// Forgets the previous body, which may have been left unfinished.
    fn reset(&mut self) -> io::Result<()> {
        match self {
            Codec::Zstd(encoder) => encoder.reinit(),
            Codec::Gzip(deflate, crc) => {
                deflate.reset();
                crc.reset();
                Ok(())
            }
        }
    }

    /// Moves data from `input` to the free space of `output`. Returns whether nothing remains to be done.
    fn step(&mut self, input: &mut &[u8], then: Then, output: &mut Vec<u8>) -> io::Result<bool> {
        match self {
            Codec::Zstd(encoder) => {
                let filled = output.len();
                let (mut from, mut to) = (InBuffer::around(input), OutBuffer::around_pos(output, filled));
                let left = match then {
                    _ if !input.is_empty() => encoder.run(&mut from, &mut to).map(|_| 1)?,
                    Then::Continue => 0,
                    Then::Flush => encoder.flush(&mut to)?,
                    Then::Finish => encoder.finish(&mut to, true)?,
                };
                *input = &input[from.pos()..];
                Ok(left == 0)
            }
            Codec::Gzip(deflate, crc) => {
                let flush = match then {
                    Then::Continue => FlushCompress::None,
                    Then::Flush => FlushCompress::Sync,
                    Then::Finish => FlushCompress::Finish,
                };
                let before = deflate.total_in();
                let status = deflate.compress_vec(input, output, flush)?;
                let (taken, rest) = input.split_at((deflate.total_in() - before) as usize);
                crc.update(taken);
                *input = rest;
                if status == Status::StreamEnd {
                    output.extend([crc.sum(), crc.amount()].iter().flat_map(|number| number.to_le_bytes()));
                    return Ok(true);
                }
                let is_through = rest.is_empty() && output.len() < output.capacity();
                Ok(match then {
                    Then::Continue => is_through,
                    // A call that had to catch up on earlier output may return without the flush.
                    Then::Flush => {
                        is_through && (output.ends_with(&SYNC_MARKER) || status == Status::BufError)
                    }
                    Then::Finish => false,
                })
            }
        }
    }
}

/// The encoders of one worker.
pub struct Encoders {
    idle: RefCell<Vec<Codec>>,
    open: Cell<usize>,
    metrics: CompressionMetrics,
}

impl Encoders {
    /// Creates an empty set. Encoders are created on demand.
    pub fn new(metrics: CompressionMetrics) -> Rc<Encoders> {
        Rc::new(Encoders { idle: RefCell::default(), open: Cell::new(0), metrics })
    }

    /// Starts a body. Returns `None` if too many are open, in which case it must be sent as it is.
    pub fn open(self: &Rc<Self>, encoding: Encoding) -> Option<Encoder> {
        let codec = (self.open.get() < OPEN_MAX).then(|| self.take(encoding).ok()).flatten();
        let label = if codec.is_some() { encoding.name() } else { "busy" };
        self.metrics.responses.with_label_values(&[label]).inc();
        let (codec, mut output) = (Some(codec?), Vec::new());
        if encoding == Encoding::Gzip {
            output.extend_from_slice(&GZIP_HEADER);
        }
        self.open.set(self.open.get() + 1);
        Some(Encoder { encoders: self.clone(), codec, output, is_flushed: true })
    }

    fn take(&self, encoding: Encoding) -> io::Result<Codec> {
        let mut idle = self.idle.borrow_mut();
        let Some(index) = idle.iter().rposition(|codec| codec.encoding() == encoding) else {
            return Codec::new(encoding);
        };
        let mut codec = idle.remove(index);
        codec.reset().map(|()| codec)
    }
}

/// Compresses one body.
pub struct Encoder {
    encoders: Rc<Encoders>,
    /// Present until the body is finished.
    codec: Option<Codec>,
    output: Vec<u8>,
    is_flushed: bool,
}

impl Encoder {
    /// Compresses `input`.
    pub fn write(&mut self, mut input: &[u8], then: Then) -> io::Result<()> {
        let Some(codec) = &mut self.codec else { return Ok(()) };
        self.is_flushed = then != Then::Continue || self.is_flushed && input.is_empty();
        self.encoders.metrics.input_bytes.inc_by(input.len() as u64);
        loop {
            self.output.reserve(OUTPUT_STEP_BYTES.min(input.len() + 512).max(self.output.len() / 2));
            if codec.step(&mut input, then, &mut self.output)? {
                break;
            }
        }
        if then == Then::Finish {
            self.release();
        }
        Ok(())
    }

    /// Whether the encoder holds back no input.
    pub fn is_flushed(&self) -> bool {
        self.is_flushed
    }

    /// Whether the body has been finished.
    pub fn is_finished(&self) -> bool {
        self.codec.is_none()
    }

    /// Takes the output so far.
    pub fn take_output(&mut self) -> Bytes {
        self.encoders.metrics.output_bytes.inc_by(self.output.len() as u64);
        std::mem::take(&mut self.output).into()
    }

    /// Returns the codec to the worker, so that a slow client does not hold it while it reads the end of the body.
    fn release(&mut self) {
        let Some(codec) = self.codec.take() else { return };
        let (Encoders { open, .. }, mut idle) = (&*self.encoders, self.encoders.idle.borrow_mut());
        open.set(open.get() - 1);
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        idle.push(codec);
    }
}

impl Drop for Encoder {
    fn drop(&mut self) {
        self.release();
    }
}
