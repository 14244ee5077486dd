//! Per-request records for the access log and tracing. If both are disabled, a request only checks an `Option`.

use std::cell::RefCell;
use std::time::{Duration, Instant, SystemTime};

use super::request_info::{ClientInfo, PATH_BYTES_MAX, RequestEnd, TEXT_BYTES_MAX, version};
use super::span::{self, RequestSpan};
use crate::free_list::FreeList;
use crate::grpc::Code;
use crate::pool::Endpoint;
use crate::telemetry::access::line::{JsonObject, TimestampCache};
use crate::telemetry::access::reason::Reason;
use crate::telemetry::access::{FLUSH_INTERVAL, LogBuffer};
use crate::telemetry::trace::Tracer;
use crate::telemetry::trace::context::TraceId;
use balancer_http1::Request;

/// A worker's access log buffer and tracer.
pub struct Telemetry {
    log: Option<RefCell<LogBuffer>>,
    tracer: Option<Tracer>,
    stamp: RefCell<TimestampCache>,
    records: FreeList<RequestRecord>,
}

impl Telemetry {
    /// Returns `None` if there is neither a `log` nor a `tracer`.
    pub fn new(log: Option<LogBuffer>, tracer: Option<Tracer>) -> Option<Telemetry> {
        let any = log.is_some() || tracer.is_some();
        any.then(|| Telemetry {
            log: log.map(RefCell::new),
            tracer,
            stamp: RefCell::default(),
            records: FreeList::default(),
        })
    }

    /// Starts the record of a request whose head is complete.
    pub fn open(&self, request: &Request, from: &ClientInfo<'_>, request_id: &str) -> Box<RequestRecord> {
        let mut record = self.records.take();
        record.begin();
        record.span = self.tracer.as_ref().map(|tracer| RequestSpan::begin(request, from, tracer));
        if self.log.is_some() {
            record.write_head(self.stamp.borrow_mut().at(SystemTime::now()), request, from, request_id);
        }
        record
    }

    /// Ends the record, submits its spans and writes its log line.
    pub fn close(&self, mut record: Box<RequestRecord>, end: &RequestEnd<'_>) {
        if let (Some(span), Some(tracer)) = (record.end_span(end), &self.tracer) {
            span.ended(end, record.began.elapsed(), record.reason.map(Reason::name), tracer);
        }
        if let Some(log) = &self.log {
            record.write_end(end);
            log.borrow_mut().write(&record.line);
        }
        self.records.give_back(record);
    }

    /// Logs a request whose head was rejected.
    pub fn log_rejected_request(&self, client: &str, status: u16, why: &str) {
        self.write_refused(client, Some(status), Reason::Malformed, why);
    }

    /// Logs a connection that failed before its first request.
    pub fn log_rejected_connection(&self, client: &str, why: &str) {
        self.write_refused(client, None, Reason::Handshake, why);
    }

    fn write_refused(&self, client: &str, status: Option<u16>, reason: Reason, why: &str) {
        let Some(log) = &self.log else { return };
        let mut record = self.records.take();
        record.write_refused(self.stamp.borrow_mut().at(SystemTime::now()), client, status, reason, why);
        log.borrow_mut().write(&record.line);
        self.records.give_back(record);
    }

    /// Flushes the log buffer periodically. Returns only if the access log is disabled.
    pub async fn flush(&self) {
        let Some(log) = &self.log else { return };
        let mut ticks = tokio::time::interval(FLUSH_INTERVAL);
        loop {
            ticks.tick().await;
            log.borrow_mut().flush();
        }
    }
}

/// The log fields, timings and span of one request.
pub struct RequestRecord {
    /// The partly written log line.
    line: Vec<u8>,
    /// Failed attempts, as members of a JSON array.
    failed: Vec<u8>,
    began: Instant,
    attempt_began: Instant,
    attempt_failed: bool,
    connect: Option<Duration>,
    first_byte: Option<Duration>,
    reason: Option<Reason>,
    body_bytes: (u64, u64),
    span: Option<RequestSpan>,
}

impl Default for RequestRecord {
    fn default() -> RequestRecord {
        let now = Instant::now();
        RequestRecord {
            line: Vec::new(),
            failed: Vec::new(),
            began: now,
            attempt_began: now,
            attempt_failed: false,
            connect: None,
            first_byte: None,
            reason: None,
            body_bytes: (0, 0),
            span: None,
        }
    }
}

impl RequestRecord {
    fn begin(&mut self) {
        self.line.clear();
        self.failed.clear();
        self.began = Instant::now();
        (self.attempt_began, self.attempt_failed) = (self.began, false);
        (self.connect, self.first_byte, self.reason, self.body_bytes) = (None, None, None, (0, 0));
    }

    fn write_head(&mut self, time: &str, request: &Request, from: &ClientInfo<'_>, request_id: &str) {
        let trace =
            self.span.as_ref().map(RequestSpan::trace).or_else(|| span::parent(request).map(|p| p.trace));
        let agent = request.fields.get_all(b"user-agent").next();
        JsonObject::begin(&mut self.line)
            .json("time", time)
            .text("client", from.address.as_bytes(), TEXT_BYTES_MAX)
            .text("method", request.method.as_str().as_bytes(), TEXT_BYTES_MAX)
            .optional_text("host", request.host(), TEXT_BYTES_MAX)
            .text("path", request.path().as_bytes(), PATH_BYTES_MAX)
            .text("protocol", from.protocol.as_bytes(), TEXT_BYTES_MAX)
            .text("request_id", request_id.as_bytes(), TEXT_BYTES_MAX)
            .optional_text("user_agent", agent, TEXT_BYTES_MAX);
        let mut fields = JsonObject::resume(&mut self.line);
        match trace {
            Some(TraceId(id)) => fields.json("trace_id", &format!("\"{id:032x}\"")),
            None => fields.null("trace_id"),
        };
    }

    fn write_refused(&mut self, time: &str, client: &str, status: Option<u16>, reason: Reason, why: &str) {
        self.line.clear();
        JsonObject::begin(&mut self.line)
            .json("time", time)
            .text("client", client.as_bytes(), TEXT_BYTES_MAX)
            .optional_number("status", status)
            .text("reason", reason.name().as_bytes(), TEXT_BYTES_MAX)
            .text("why", why.as_bytes(), TEXT_BYTES_MAX)
            .end();
        self.line.push(b'\n');
    }

    /// Records the last attempt in the span and returns the span.
    fn end_span(&mut self, end: &RequestEnd<'_>) -> Option<RequestSpan> {
        let mut span = self.span.take()?;
        // A failed attempt has already been recorded.
        if let Some(endpoint) = end.endpoint.filter(|_| !self.attempt_failed) {
            let after = self.attempt_began.duration_since(self.began);
            let outcome = match self.first_byte {
                Some(_) => Ok(end),
                None => Err(self.reason.map_or("unanswered", Reason::name)),
            };
            span.end_attempt(endpoint, after, self.attempt_began.elapsed(), outcome);
        }
        Some(span)
    }

    fn write_end(&mut self, end: &RequestEnd<'_>) {
        JsonObject::resume(&mut self.line)
            .number("status", end.status)
            .number("bytes_in", self.body_bytes.0)
            .number("bytes_out", self.body_bytes.1)
            .millis("duration_ms", Some(self.began.elapsed()))
            .millis("connect_ms", self.connect)
            .millis("first_byte_ms", self.first_byte)
            .text("route", end.route.as_bytes(), TEXT_BYTES_MAX)
            .optional_text("endpoint", end.endpoint.map(|endpoint| endpoint.id.as_bytes()), TEXT_BYTES_MAX)
            .array("failed_attempts", &self.failed)
            .optional_text("reason", self.reason.map(|reason| reason.name().as_bytes()), TEXT_BYTES_MAX)
            .number("revision", end.revision)
            .optional_text("service", end.service.map(str::as_bytes), TEXT_BYTES_MAX)
            .optional_text(
                "version",
                end.endpoint.and_then(version).as_deref().map(str::as_bytes),
                TEXT_BYTES_MAX,
            )
            .optional_number("grpc_status", end.grpc_status.map(Code::number))
            .end();
        self.line.push(b'\n');
    }

    /// Records the start of an attempt.
    pub fn start_attempt(&mut self) {
        (self.attempt_began, self.attempt_failed) = (Instant::now(), false);
        self.connect = None;
        if let Some(span) = &mut self.span {
            span.start_attempt();
        }
    }

    /// Returns the request's span, if tracing is enabled.
    pub fn span(&self) -> Option<&RequestSpan> {
        self.span.as_ref()
    }

    /// Records the connect time of the current attempt.
    pub fn connected(&mut self) {
        self.connect = Some(self.attempt_began.elapsed());
    }

    /// Records that the attempt at `endpoint` failed. `what` describes the failure.
    pub fn attempt_failed(&mut self, endpoint: &Endpoint, what: &str) {
        let took = self.attempt_began.elapsed();
        self.attempt_failed = true;
        if let Some(span) = &mut self.span {
            span.end_attempt(endpoint, self.attempt_began.duration_since(self.began), took, Err(what));
        }
        if !self.failed.is_empty() {
            self.failed.push(b',');
        }
        JsonObject::begin(&mut self.failed)
            .text("endpoint", endpoint.id.as_bytes(), TEXT_BYTES_MAX)
            .text("why", what.as_bytes(), TEXT_BYTES_MAX)
            .millis("duration_ms", Some(took))
            .optional_text("version", version(endpoint).as_deref().map(str::as_bytes), TEXT_BYTES_MAX)
            .end();
    }

    /// Records the arrival of the first response head.
    pub fn response_started(&mut self) {
        self.first_byte.get_or_insert_with(|| self.began.elapsed());
    }

    /// Sets the number of request and response body bytes forwarded.
    pub fn set_body_bytes(&mut self, bytes: (u64, u64)) {
        self.body_bytes = bytes;
    }

    /// Adds a field that only some requests have.
    pub fn add_field(&mut self, name: &str, text: &str) {
        JsonObject::resume(&mut self.line).text(name, text.as_bytes(), TEXT_BYTES_MAX);
    }

    /// Removes the fields from `user` on, before another route authenticates the request.
    pub fn remove_user(&mut self) {
        // Quotes within a value are escaped, so only a field's name can match.
        if let Some(at) = memchr::memmem::find(&self.line, b",\"user\":") {
            self.line.truncate(at);
        }
    }

    /// Adds how long it took to receive the buffered body.
    pub fn was_buffered(&mut self, time: Duration) {
        JsonObject::resume(&mut self.line).millis("buffered_ms", Some(time));
    }

    /// Adds how long the request waited for its service to resume.
    pub fn was_held(&mut self, time: Duration) {
        JsonObject::resume(&mut self.line).millis("held_ms", Some(time));
    }

    /// Sets the reason code of a failed request. Only the first call has an effect.
    pub fn set_reason(&mut self, reason: Reason) {
        self.reason.get_or_insert(reason);
    }
}
