//! Messages and progress on standard error, and the escaping of users' text for terminals.

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, Instant};

pub use flux_input::escape::printable;
pub use flux_input::escape::printable_json;

/// How often unchanged progress is repeated when it is written as lines.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Standard error. Concurrent futures on one thread can share it. A failed write cannot be reported, and is ignored.
pub struct Console<'a> {
    state: RefCell<State<'a>>,
}

/// Receives a copy of each message.
pub(crate) type Observer = Box<dyn Fn(&str)>;

struct State<'a> {
    err: &'a mut dyn Write,
    /// Whether progress overwrites one line instead of adding lines.
    in_place: bool,
    /// The last progress message without its numbers, and when it was written.
    progress: Option<(String, Instant)>,
    observer: Option<Observer>,
}

impl<'a> Console<'a> {
    /// Creates a console that writes to `err`. With `in_place`, progress overwrites one line.
    pub fn new(err: &'a mut dyn Write, in_place: bool) -> Console<'a> {
        Console { state: RefCell::new(State { err, in_place, progress: None, observer: None }) }
    }

    /// Passes each later message to `observer` too.
    pub fn copy_to(&self, observer: Observer) {
        self.state.borrow_mut().observer = Some(observer);
    }

    /// Writes a message.
    pub fn log(&self, text: &str) {
        self.end_progress();
        self.state.borrow().observer.iter().for_each(|observer| observer(text));
        // One write keeps the line whole when a child process shares the stream.
        let _ =
            self.state.borrow_mut().err.write_all(format!("registryctl: {}\n", printable(text)).as_bytes());
    }

    /// Shows what a command is waiting for.
    pub fn progress(&self, text: &str) {
        let state = &mut *self.state.borrow_mut();
        let (text, topic) = (printable(text), text.replace(|c: char| c.is_ascii_digit(), ""));
        let line = if state.in_place {
            // Line wrapping is turned off, because only the last row of a wrapped line could be erased.
            format!("\r\x1b[K\x1b[?7l{text}\x1b[?7h")
        } else if state
            .progress
            .as_ref()
            .is_none_or(|(last, at)| *last != topic || at.elapsed() >= REPEAT_INTERVAL)
        {
            format!("registryctl: {text}\n")
        } else {
            return;
        };
        state.observer.iter().for_each(|observer| observer(&text));
        let _ = state.err.write_all(line.as_bytes());
        state.progress = Some((topic, Instant::now()));
    }

    /// Erases the progress line, if there is one.
    pub fn end_progress(&self) {
        let state = &mut *self.state.borrow_mut();
        if state.progress.take().is_some() && state.in_place {
            let _ = state.err.write_all(b"\r\x1b[K");
        }
    }
}
