//! Finds the boundaries between WebSocket frames or gRPC messages in a byte stream, so that it can be ended between two.

#[cfg(test)]
mod tests;

/// The framing of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// RFC 6455 §5.2.
    WebSocket,
    /// A flag byte and a 32-bit length before each message.
    Grpc,
    /// The stream may end anywhere.
    Opaque,
}

/// The position in a stream.
#[derive(Debug)]
pub struct MessageBoundary {
    format: Format,
    /// The incomplete header of the current message.
    header: Vec<u8>,
    payload_left: u64,
}

impl MessageBoundary {
    /// Starts at the beginning of a stream.
    pub fn new(format: Format) -> MessageBoundary {
        MessageBoundary { format, header: Vec::new(), payload_left: 0 }
    }

    /// Whether the bytes so far are whole messages.
    pub fn is_reached(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0
    }

    /// Advances over `bytes`, or only to the next boundary if `stop` is set. Returns the number of bytes passed.
    pub fn advance(&mut self, bytes: &[u8], stop: bool) -> usize {
        let mut at = 0;
        while at < bytes.len() && !(stop && self.is_reached()) {
            if self.format == Format::Opaque {
                return bytes.len();
            }
            if self.payload_left > 0 {
                let passed = self.payload_left.min((bytes.len() - at) as u64);
                self.payload_left -= passed;
                at += passed as usize;
                continue;
            }
            self.header.push(bytes[at]);
            at += 1;
            if let Some(length) = self.payload_length() {
                self.header.clear();
                self.payload_left = length;
            }
        }
        at
    }

    /// Returns the number of bytes that follow the length field, once that field is complete.
    fn payload_length(&self) -> Option<u64> {
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte));
        if self.format == Format::Grpc {
            return self.header.get(1..5).map(number);
        }
        let second = *self.header.get(1)?;
        let length = match second & 0x7f {
            126 => number(self.header.get(2..4)?),
            127 => number(self.header.get(2..10)?),
            short => u64::from(short),
        };
        let mask_bytes = if second & 0x80 == 0 { 0 } else { 4 };
        Some(length.saturating_add(mask_bytes))
    }
}
