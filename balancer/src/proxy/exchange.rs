//! One request over HTTP/1: send, try again, answer. Reads top to bottom.
//!
//! What is decided is decided by its [`Course`] and [`headers`]; this file carries it out. What a client did wrong is
//! answered and never held against an endpoint.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::StatusCode;

use super::connection::{After, Client};
use super::course::{Answer, Attempt, Course, Failed, INTERIM_MAX, INVITES_WITHIN};
use super::deadline;
use super::headers::{self, Own, Return};
use super::http1::{Framing, Request, Response};
use super::relay::{Broken, Download, Stopped, Upload, UploadFailure};
use super::stream;
use super::tunnel;
use super::upstream::Link;
use super::worker::Worker;
use crate::access::reason::Reason;
use crate::pool::Endpoint;
use crate::report::Failure;

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// Serves `request`, which `client` has sent the head of.
pub async fn serve(worker: &Rc<Worker>, client: &mut Client, request: &mut Request) -> After {
    let mut response = worker.responses.take();
    let (course, answer) = Course::begin(worker, request, &client.sender(request));
    request.limit_upgrade(|protocol| course.route().allows_upgrade(protocol));
    let upload = Upload::new(course.is_mirrored());
    let mut exchange = Exchange { worker, client, request, response: &mut response, course, upload };
    let after = match answer {
        None => exchange.run().await,
        Some(answer) => exchange.answer_by_itself(answer).await,
    };
    drop(exchange);
    worker.responses.give_back(response);
    after
}

/// What does not change from attempt to attempt.
struct Exchange<'a> {
    worker: &'a Rc<Worker>,
    client: &'a mut Client,
    request: &'a mut Request,
    response: &'a mut Response,
    course: Course,
    upload: Upload,
}

impl Exchange<'_> {
    /// Attempts until there is a response or nothing left to try.
    async fn run(&mut self) -> After {
        let first = self.course.first();
        let mut endpoint = match self.whom(first).await {
            Ok(endpoint) => endpoint,
            Err(after) => return after,
        };
        let mut fresh = false;
        loop {
            let (fault, what) = match self.attempt(&endpoint, fresh).await {
                Ok(link) => return self.answer(&endpoint, link).await,
                Err(Failed::Client) => return self.blame_client().await,
                Err(Failed::Fault(fault, what)) => (fault, what),
            };
            let next = self.course.next(&endpoint, fault, &what, self.upload.left(self.request));
            endpoint = match self.whom(next).await {
                Ok(next) => next,
                Err(after) => return after,
            };
            fresh = true;
        }
    }

    /// Whom to send the request to, once it is its turn.
    async fn whom(&mut self, told: Option<Result<Arc<Endpoint>, Answer>>) -> Result<Arc<Endpoint>, After> {
        let told = match told {
            Some(told) => told,
            None => poll_fn(|cx| self.poll_turn(cx)).await.ok_or(After::Cut)?,
        };
        match told {
            Ok(endpoint) => Ok(endpoint),
            Err(answer) => Err(self.answer_by_itself(answer).await),
        }
    }

    /// Waits for a turn; nothing comes of it if the client leaves.
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Arc<Endpoint>, Answer>>> {
        if let Poll::Ready(told) = self.course.poll_turn(cx) {
            return Poll::Ready(Some(told));
        }
        // While a body is on its way, nobody reads it yet, and so cannot see its end.
        if self.request.has_body() || !self.client.input.is_empty() {
            return Poll::Pending;
        }
        match self.client.input.poll_fill(cx, &mut self.client.stream) {
            Poll::Ready(Ok(1..)) | Poll::Pending => Poll::Pending,
            Poll::Ready(_) => {
                self.course.because(Reason::ClientLeft);
                Poll::Ready(None)
            }
        }
    }

    /// One attempt at one endpoint, until the head of its response is there.
    async fn attempt(&mut self, endpoint: &Arc<Endpoint>, fresh: bool) -> Result<Link, Failed> {
        let mut link = self.course.link(endpoint, fresh).await?;
        self.upload.restart();
        // It is sent before anybody else writes one.
        let from = self.client.sender(self.request);
        self.course.write_request(self.request, &from, endpoint, &mut self.worker.head.borrow_mut());
        let mut state = Attempt::new();
        poll_fn(|cx| self.poll_attempt(cx, &mut link, &mut state)).await?;
        self.course.crossed(self.response, &link, self.upload.left(self.request))?;
        self.course.meter.heard(self.response);
        Ok(link)
    }

    /// Sends the request while waiting for the head of the response.
    fn poll_attempt(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
        state: &mut Attempt,
    ) -> Poll<Result<(), Failed>> {
        if state.takes && self.upload.goes_on(link) {
            let head = self.worker.head.borrow();
            match self.upload.poll(cx, self.client, self.request, link, &head) {
                Poll::Ready(Err(Stopped::Client)) => return Poll::Ready(Err(Failed::Client)),
                Poll::Ready(Err(Stopped::Unsent)) => {
                    return Poll::Ready(Err(self.course.unsent(self.request, link)));
                }
                // It may have said why.
                Poll::Ready(Err(Stopped::Endpoint)) => state.takes = false,
                Poll::Ready(Ok(())) | Poll::Pending => {}
            }
        }
        loop {
            match link.poll_head(cx, self.response, &self.request.method) {
                Poll::Ready(Ok(())) if self.is_interim() && state.interim < INTERIM_MAX => {
                    state.interim += 1;
                    self.pass_interim(cx);
                }
                Poll::Ready(Ok(())) if self.is_interim() => {
                    let what = format!("sent more than {INTERIM_MAX} interim responses");
                    return Poll::Ready(Err(self.course.nonsense(what)));
                }
                Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
                Poll::Ready(Err(why)) => {
                    return Poll::Ready(Err(self.course.broken(self.request, why, link.fault())));
                }
                Poll::Pending => break,
            }
        }
        if self.poll_leaves(cx).is_ready() {
            self.course.meter.given_up();
            return Poll::Ready(Err(Failed::Client));
        }
        if self.upload.waiting && state.takes && self.upload.is_held_back(self.request) {
            let at = self.upload.progress + INVITES_WITHIN;
            ready!(self.client.deadline.poll(cx, self.course.by(at)));
            self.invite(cx);
        }
        let limits = self.course.limits();
        match self.upload.waiting && state.takes && !self.upload.over {
            true => {
                let at = self.upload.progress + limits.body_idle;
                ready!(self.client.deadline.poll(cx, self.course.by(at)));
                self.upload.failed = Some(UploadFailure::Silent);
                Poll::Ready(Err(Failed::Client))
            }
            // Its time begins when it has all of the request; a slow client is not its fault.
            false => {
                let takes = state.takes && self.upload.goes_on(link);
                let limit = if takes { limits.body_idle } else { limits.response_timeout };
                ready!(self.client.deadline.poll(cx, self.course.by(self.upload.progress + limit)));
                Poll::Ready(Err(self.course.silent(self.upload.progress, limit)))
            }
        }
    }

    /// Whether a response comes before the one that counts (RFC 9110 §15.2).
    fn is_interim(&self) -> bool {
        let status = self.response.status;
        status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS
    }

    /// Tells a client that holds its body back to send it.
    fn invite(&mut self, cx: &mut Context<'_>) {
        if self.upload.is_held_back(self.request) {
            self.upload.invited = true;
            // Until then it was not waited for.
            self.upload.progress = deadline::now();
            self.send_ahead(cx, CONTINUE);
        }
    }

    /// Passes on what HTTP/1.1 clients may use, such as early hints.
    fn pass_interim(&mut self, cx: &mut Context<'_>) {
        if self.response.status == StatusCode::CONTINUE {
            return self.invite(cx);
        }
        if !self.request.is_1_1 {
            return;
        }
        let mut head = Vec::new();
        headers::interim(self.response, &mut head);
        self.send_ahead(cx, &head);
    }

    /// Sends what comes before the response. A client that does not take it will not take the response either.
    fn send_ahead(&mut self, cx: &mut Context<'_>, head: &[u8]) {
        let Client { output, stream, .. } = &mut *self.client;
        let _ = output.send(cx, stream, &[head]);
        let _ = output.poll_flush(cx, stream);
    }

    /// Ready once a client that has nothing more to send for this request has left.
    fn poll_leaves(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.upload.over || !self.client.input.is_empty() {
            return Poll::Pending;
        }
        match self.client.input.poll_fill(cx, &mut self.client.stream) {
            // A further request, sent ahead.
            Poll::Ready(Ok(1..)) | Poll::Pending => Poll::Pending,
            Poll::Ready(_) => Poll::Ready(()),
        }
    }

    /// Answers a client that failed to send its body, if it is still there.
    async fn blame_client(&mut self) -> After {
        match self.upload.failed {
            None | Some(UploadFailure::Left) => {
                self.course.because(Reason::ClientLeft);
                After::Cut
            }
            Some(UploadFailure::Silent) => {
                self.course.because(Reason::ClientSilent);
                let text = "The request's body stopped coming";
                self.answer_by_itself(Answer::plain(StatusCode::REQUEST_TIMEOUT, text)).await
            }
            Some(UploadFailure::Malformed(why)) => {
                self.course.refuse(Reason::Malformed);
                self.answer_by_itself(Answer::plain(StatusCode::BAD_REQUEST, format!("Bad request: {why}")))
                    .await
            }
        }
    }

    /// Passes a response on, whose head has come over `link`.
    async fn answer(&mut self, endpoint: &Endpoint, mut link: Link) -> After {
        if self.response.status == StatusCode::SWITCHING_PROTOCOLS {
            return Box::pin(self.switch(endpoint, link)).await;
        }
        self.course.answered(self.response.status);
        self.course.mirror(self.request, &self.client.sender(self.request), || self.upload.copy());
        self.upload.answered();
        let from = self.response.framing.unwrap_or(Framing::UntilClose);
        let framing = match (from, self.request.is_1_1) {
            (Framing::Chunked | Framing::UntilClose, true) => Framing::Chunked,
            (Framing::Chunked | Framing::UntilClose, false) => Framing::UntilClose,
            (Framing::Empty | Framing::Length(_), _) => from,
        };
        // A client that has not sent everything yet could not tell where its next request begins to count.
        let keep_alive = self.request.keep_alive
            && self.upload.over
            && framing != Framing::UntilClose
            && self.worker.stopping().is_none();
        self.write_response(framing, keep_alive, None);
        match link.has_all_of(from) {
            true => self.expect_one_write(keep_alive),
            false => self.course.let_go_of_pools(),
        }
        let mut download = Download::new(from, framing == Framing::Chunked);
        let mut takes = true;
        let ended = poll_fn(|cx| self.poll_answer(cx, &mut link, &mut download, &mut takes)).await;
        if let Err(why) = ended {
            self.course.because(why);
            return After::Cut;
        }
        let in_step = self.upload.over && link.input.is_empty() && link.output.is_empty();
        if in_step && download.is_in_step() && self.response.keep_alive {
            self.worker.upstreams.give_back(link);
        }
        match keep_alive {
            true => self.next(),
            false if self.upload.over => After::Close,
            false => After::Linger,
        }
    }

    /// All of the response is there, and can leave together with those for others, or with the connection's end.
    fn expect_one_write(&mut self, keep_alive: bool) {
        let socket = stream::socket(&mut self.client.stream);
        // Where slots are limited, the client's next request must not find this one still in flight.
        if self.course.route().load_balancing.requests_max == u32::MAX {
            socket.batch_next();
        }
        if !keep_alive {
            socket.end_with_it();
        }
    }

    /// The head for the client, to be sent before anybody else writes one.
    fn write_response(&self, framing: Framing, keep_alive: bool, upgrade: Option<&[u8]>) {
        let mut head = self.worker.head.borrow_mut();
        head.clear();
        let session = self.course.session_to_give();
        let date = self.worker.date();
        let edits = &self.course.route().response;
        let is_1_1 = self.request.is_1_1;
        let to = Return { is_1_1, framing, keep_alive, session, upgrade, edits, date: &date };
        headers::to_downstream(self.response, &to, &mut head);
        let facts = self.course.facts(self.request);
        if !facts.is_empty() {
            headers::add(&facts, &mut head);
        }
    }

    /// Sends the response on, and what is left of the request. Fails with why it cannot.
    fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
        download: &mut Download,
        takes: &mut bool,
    ) -> Poll<Result<(), Reason>> {
        let head = self.worker.head.borrow();
        let to = (&mut self.client.output, &mut self.client.stream);
        let downloaded = download.poll(cx, to, link, &head);
        self.course.carried(self.upload.carried, download.carried);
        match downloaded {
            Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
            Poll::Ready(Err(Broken::Client)) => return Poll::Ready(Err(Reason::ClientLeft)),
            Poll::Ready(Err(Broken::Endpoint)) => {
                self.course.meter.blame(Failure::Aborted);
                return Poll::Ready(Err(Reason::UpstreamBroke));
            }
            // Its end leaves in a moment, whatever else happens.
            Poll::Pending if download.ended && stream::socket(&mut self.client.stream).is_queued() => {
                return Poll::Pending;
            }
            Poll::Pending => {}
        }
        if *takes && self.upload.goes_on(link) {
            match self.upload.poll(cx, self.client, self.request, link, &[]) {
                Poll::Ready(Err(Stopped::Client)) => return Poll::Ready(Err(Reason::ClientLeft)),
                Poll::Ready(Err(Stopped::Endpoint | Stopped::Unsent)) => *takes = false,
                Poll::Ready(Ok(())) | Poll::Pending => {}
            }
        }
        drop(head);
        if self.poll_leaves(cx).is_ready() {
            return Poll::Ready(Err(Reason::ClientLeft));
        }
        let limits = self.course.limits();
        let may_rest = headers::is_events(&self.response.fields);
        let rest = if may_rest { limits.tunnel_idle } else { limits.body_idle };
        let uploads = *takes && !self.upload.over;
        let progress = download.progress.max(self.upload.progress);
        let (at, whose) = match (download.waiting, uploads && self.upload.waiting) {
            // While the endpoint waits for the client, so may the client for it.
            (true, true) => (progress + rest, None),
            (true, false) => (progress + rest, Some(Failure::Timeout)),
            (false, _) => (progress + limits.body_idle, None),
        };
        let (at, whose) = match self.course.until() {
            Some(until) if until < at => (until, None),
            _ => (at, whose),
        };
        ready!(self.client.deadline.poll(cx, at));
        if let Some(failure) = whose.filter(|_| !may_rest) {
            self.course.meter.blame(failure);
            return Poll::Ready(Err(Reason::UpstreamSilent));
        }
        Poll::Ready(Err(Reason::Idle))
    }

    /// Both sides switch protocols and are joined; the request is in flight until they part.
    async fn switch(&mut self, endpoint: &Endpoint, mut link: Link) -> After {
        let asked = self.request.upgrade();
        let Some(protocol) = asked.filter(|asked| self.response.is_switch_to(asked)) else {
            let what = if asked.is_some() { "to what was not asked for" } else { "unasked" };
            let text = format!("Bad gateway: backend {} switched protocols {what}", endpoint.id);
            self.course.meter.blame(Failure::Aborted);
            return self.answer_by_itself(Answer::plain(StatusCode::BAD_GATEWAY, text)).await;
        };
        self.course.answered(self.response.status);
        self.write_response(Framing::Empty, true, Some(protocol));
        self.course.let_go_of_pools();
        let mut download = Download::new(Framing::Empty, false);
        let mut early = (link.input.bytes().to_vec(), self.client.input.bytes().to_vec());
        let until = deadline::now() + self.course.limits().body_idle;
        let switched = poll_fn(|cx| {
            let head = self.worker.head.borrow();
            let to = (&mut self.client.output, &mut self.client.stream);
            if let Poll::Ready(sent) = download.poll(cx, to, &mut link, &head) {
                return Poll::Ready(sent.is_ok());
            }
            drop(head);
            self.client.deadline.poll(cx, until).map(|()| false)
        });
        if !switched.await {
            return After::Cut;
        }
        link.input.consume(early.0.len());
        self.client.input.consume(early.1.len());
        self.client.deadline.clear();
        let limits = self.course.limits();
        let (idle, farewell) = (limits.tunnel_idle, limits.body_idle);
        let sides = ((&mut self.client.stream, &mut early.1), (&mut link.stream, &mut early.0));
        let (up, down) = tunnel::run(sides.0, sides.1, idle, farewell).await;
        self.course.carried(up, down);
        After::Close
    }

    /// An answer of the balancer's own. Boxed: see the door.
    fn answer_by_itself(&mut self, answer: Answer) -> Pin<Box<dyn Future<Output = After> + '_>> {
        Box::pin(self.own(answer))
    }

    async fn own(&mut self, Answer { status, kind, text, is_scrape, fields }: Answer) -> After {
        let text = if is_scrape { self.worker.exposition.text().await } else { text };
        self.course.answered(status);
        self.course.carried(self.upload.carried, text.len() as u64);
        let is_read = self.upload.over || !self.request.has_body();
        let keep_alive = self.request.keep_alive && is_read && self.worker.stopping().is_none();
        let id = Some(self.course.request_id(self.request))
            .filter(|_| status.is_server_error())
            .map(str::to_owned);
        let mut more = self.course.facts(self.request);
        more.extend_from_slice(&fields);
        let own = Own { status, kind: &kind, text, id: id.as_deref(), more: &more };
        let head_only = self.request.method == http::Method::HEAD;
        let taken = self.client.answer(&own, self.request.is_1_1, keep_alive, head_only).await;
        match (taken, keep_alive, is_read) {
            (false, ..) => After::Cut,
            (true, true, _) => self.next(),
            (true, false, true) => After::Close,
            (true, false, false) => After::Linger,
        }
    }

    /// The request has been answered and its connection serves another one.
    fn next(&mut self) -> After {
        match self.client.requests.finish(self.request) {
            true => After::KeepAlive,
            false => After::Close,
        }
    }
}
