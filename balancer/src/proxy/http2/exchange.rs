//! One request of an HTTP/2 stream: send, try again, answer. Reads top to bottom.
//!
//! As `proxy/exchange.rs` does for HTTP/1, it carries out what its [`Course`] decides. A client that resets its stream
//! drops all of this, and with it the endpoint's connection.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use h2::RecvStream;
use http::{Method, StatusCode};
use tracing::debug;

use super::heads::{self, Refused};
use super::relay::{Download, Source, Upload};
use super::writer::Writer;
use super::{Client, Stream};
use crate::access::reason::Reason;
use crate::pool::Endpoint;
use crate::proxy::account::Sender;
use crate::proxy::course::{Answer, Attempt, Course, Failed, INTERIM_MAX, INVITES_WITHIN};
use crate::proxy::deadline::{self, Deadline};
use crate::proxy::grpc;
use crate::proxy::headers::{self, Own, Return};
use crate::proxy::http1::{Framing, Request, Response};
use crate::proxy::relay::{Broken, Stopped, UploadFailure};
use crate::proxy::upstream::Link;
use crate::proxy::worker::Worker;
use crate::report::Failure;

/// Serves `request`, and writes the response into `writer`.
pub async fn serve(client: Rc<Client>, stream: Stream, request: http::Request<RecvStream>, writer: Writer) {
    let _served = stream;
    let worker = client.worker.clone();
    let (parts, incoming) = request.into_parts();
    let mut request = worker.requests.take();
    let mut response = worker.responses.take();
    match heads::read(&parts, incoming.is_end_stream(), &mut request) {
        Err(why) => refuse(&client, &writer, why, parts.method == Method::HEAD).await,
        Ok(()) => {
            let from =
                Sender { address: &client.peer.address, protocol: "HTTP/2", scheme: client.peer.scheme };
            let (course, answer) = Course::begin(&worker, &request, &from);
            let upload = Upload::new(Source::new(incoming, &request), course.is_mirrored());
            let mut exchange = Exchange {
                worker: &worker,
                from,
                request: &request,
                response: &mut response,
                writer: &writer,
                deadline: worker.deadlines.add(),
                course,
                upload,
                head: Vec::new(),
            };
            let has_left = tokio::select! {
                biased;
                () = exchange.run(answer) => false,
                () = writer.gone() => true,
            };
            if has_left {
                exchange.left();
            }
        }
    }
    worker.requests.give_back(request);
    worker.responses.give_back(response);
}

async fn refuse(client: &Client, writer: &Writer, why: Refused, head_only: bool) {
    let worker = &client.worker;
    worker.refused(Reason::Malformed);
    debug!(peer = &*client.peer.address, %why, "refused a request");
    if let Some(sight) = &worker.sight {
        sight.refused(&client.peer.address, why.status().as_u16(), &why.to_string());
    }
    let text = format!("Bad request: {why}");
    let own = Own { status: why.status(), kind: headers::PLAIN, text: text.into(), id: None, more: &[] };
    answer(worker, writer, &own, head_only).await;
}

/// The head of an answer of the balancer's own.
fn own_head(worker: &Worker, own: &Own<'_>) -> http::Response<()> {
    let mut bytes = Vec::new();
    headers::own(own, true, true, &worker.date(), &mut bytes);
    heads::from_http1(own.status, &bytes).expect("our own fields are valid")
}

/// Sends an answer of the balancer's own; to a HEAD request without the text.
async fn answer(worker: &Worker, writer: &Writer, own: &Own<'_>, head_only: bool) {
    let is_all = head_only || own.text.is_empty();
    writer.head(own_head(worker, own), is_all);
    if !is_all {
        writer.send(own.text.clone(), true);
    }
    taken(worker, writer).await;
}

/// Waits until the client has taken what it was sent, for as long as it may hold up a body.
async fn taken(worker: &Worker, writer: &Writer) {
    let deadline = worker.deadlines.add();
    let until = deadline::now() + worker.body_idle();
    poll_fn(|cx| match writer.poll_taken(cx) {
        Poll::Ready(_) => Poll::Ready(()),
        Poll::Pending => deadline.poll(cx, until),
    })
    .await;
}

/// What does not change from attempt to attempt.
struct Exchange<'a> {
    worker: &'a Rc<Worker>,
    from: Sender<'a>,
    request: &'a Request,
    response: &'a mut Response,
    writer: &'a Writer,
    deadline: Deadline,
    course: Course,
    upload: Upload,
    /// For the endpoint, and then for the client.
    head: Vec<u8>,
}

impl Exchange<'_> {
    async fn run(&mut self, answer: Option<Answer>) {
        match answer {
            Some(answer) => self.own(answer).await,
            None => {
                if let Err(answer) = self.attempts().await {
                    self.own(answer).await;
                }
            }
        }
    }

    /// The client has left.
    fn left(&mut self) {
        self.course.because(Reason::ClientLeft);
        let fields = &self.request.fields;
        if self.upload.over && (!grpc::is_call(fields) || grpc::has_deadline(fields)) {
            self.course.meter.given_up();
        }
    }

    /// Attempts until there is a response, or nothing left to try.
    async fn attempts(&mut self) -> Result<(), Answer> {
        let first = self.course.first();
        let mut endpoint = self.whom(first).await?;
        let mut fresh = false;
        loop {
            let (fault, what) = match self.attempt(&endpoint, fresh).await {
                Ok(link) => return self.answer(&endpoint, link).await,
                Err(Failed::Client) => return self.blame_client(),
                Err(Failed::Fault(fault, what)) => (fault, what),
            };
            let next = self.course.next(&endpoint, fault, &what, self.upload.left(self.request));
            endpoint = self.whom(next).await?;
            fresh = true;
        }
    }

    /// Whom to send the request to, once it is its turn.
    async fn whom(&mut self, told: Option<Result<Arc<Endpoint>, Answer>>) -> Result<Arc<Endpoint>, Answer> {
        match told {
            Some(told) => told,
            None => poll_fn(|cx| self.course.poll_turn(cx)).await,
        }
    }

    /// One attempt at one endpoint, until the head of its response is there.
    async fn attempt(&mut self, endpoint: &Arc<Endpoint>, fresh: bool) -> Result<Link, Failed> {
        let mut link = self.course.link(endpoint, fresh).await?;
        self.upload.restart();
        self.course.write_request(self.request, &self.from, endpoint, &mut self.head);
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
            match self.upload.poll(cx, self.request, link, &self.head) {
                Poll::Ready(Err(Stopped::Client)) => return Poll::Ready(Err(Failed::Client)),
                Poll::Ready(Err(Stopped::Unsent)) => {
                    return Poll::Ready(Err(self.course.unsent(self.request, link)));
                }
                // It may have said why.
                Poll::Ready(Err(Stopped::Endpoint)) => state.takes = false,
                Poll::Ready(Ok(())) | Poll::Pending => {}
            }
        }
        if let Poll::Ready(head) = self.poll_head(cx, link, state) {
            return Poll::Ready(head);
        }
        if self.upload.waiting && state.takes && self.upload.is_held_back(self.request) {
            let at = self.upload.progress + INVITES_WITHIN;
            ready!(self.deadline.poll(cx, self.course.by(at)));
            self.invite();
        }
        let limits = self.course.limits();
        // Many servers of gRPC send their head with the first message, and that may be long in coming.
        let may_rest = grpc::is_call(&self.request.fields);
        if self.upload.waiting && state.takes && !self.upload.over {
            let rest = if may_rest { limits.tunnel_idle } else { limits.body_idle };
            let at = self.upload.progress + rest;
            ready!(self.deadline.poll(cx, self.course.by(at)));
            self.upload.failed = Some(UploadFailure::Silent);
            return Poll::Ready(Err(Failed::Client));
        }
        // Its time begins when it has all of the request; a slow client is not its fault.
        let limit = match state.takes && self.upload.goes_on(link) {
            true => limits.body_idle,
            false if may_rest => limits.tunnel_idle,
            false => limits.response_timeout,
        };
        ready!(self.deadline.poll(cx, self.course.by(self.upload.progress + limit)));
        Poll::Ready(Err(match may_rest {
            true => self.course.unanswered(limit),
            false => self.course.silent(self.upload.progress, limit),
        }))
    }

    /// Waits for the head of the response that counts.
    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
        state: &mut Attempt,
    ) -> Poll<Result<(), Failed>> {
        loop {
            if let Err(why) = ready!(link.poll_head(cx, self.response, &self.request.method)) {
                return Poll::Ready(Err(self.course.broken(self.request, why, link.fault())));
            }
            let status = self.response.status;
            if !status.is_informational() {
                return Poll::Ready(Ok(()));
            }
            state.interim += 1;
            let what = match status {
                StatusCode::SWITCHING_PROTOCOLS => "switched protocols unasked".to_owned(),
                _ if state.interim > INTERIM_MAX => {
                    format!("sent more than {INTERIM_MAX} interim responses")
                }
                _ => {
                    self.pass_interim();
                    continue;
                }
            };
            return Poll::Ready(Err(self.course.nonsense(what)));
        }
    }

    /// Tells a client that holds its body back to send it.
    fn invite(&mut self) {
        if self.upload.is_held_back(self.request) {
            self.upload.invited = true;
            // Until then it was not waited for.
            self.upload.progress = deadline::now();
            let mut head = http::Response::new(());
            *head.status_mut() = StatusCode::CONTINUE;
            self.writer.interim(head);
        }
    }

    /// Passes on what the client may use, such as early hints.
    fn pass_interim(&mut self) {
        if self.response.status == StatusCode::CONTINUE {
            return self.invite();
        }
        let mut head = Vec::new();
        headers::interim(self.response, &mut head);
        if let Some(head) = heads::from_http1(self.response.status, &head) {
            self.writer.interim(head);
        }
    }

    /// What to answer a client that failed to send its body, if it is still there.
    fn blame_client(&mut self) -> Result<(), Answer> {
        match self.upload.failed {
            None | Some(UploadFailure::Left) => {
                self.course.because(Reason::ClientLeft);
                Ok(())
            }
            Some(UploadFailure::Silent) => {
                self.course.because(Reason::ClientSilent);
                let text = "The request's body stopped coming";
                Err(Answer::plain(StatusCode::REQUEST_TIMEOUT, text))
            }
            Some(UploadFailure::Malformed(why)) => {
                self.course.refuse(Reason::Malformed);
                Err(Answer::plain(StatusCode::BAD_REQUEST, format!("Bad request: {why}")))
            }
        }
    }

    /// Passes a response on, whose head has come over `link`.
    async fn answer(&mut self, endpoint: &Endpoint, mut link: Link) -> Result<(), Answer> {
        let Some(head) = self.write_response() else {
            self.course.meter.blame(Failure::Aborted);
            let text = format!("Bad gateway: backend {} sent a field that HTTP/2 cannot have", endpoint.id);
            return Err(Answer::plain(StatusCode::BAD_GATEWAY, text));
        };
        self.course.answered(self.response.status);
        self.course.mirror(self.request, &self.from, || self.upload.copy(self.request));
        self.upload.answered();
        let from = self.response.framing.unwrap_or(Framing::UntilClose);
        let mut download = Download::new(from);
        self.writer.head(head, download.has_ended());
        if !link.has_all_of(from) {
            self.course.let_go_of_pools();
        }
        let mut takes = true;
        let ended = poll_fn(|cx| self.poll_answer(cx, &mut link, &mut download, &mut takes)).await;
        if let Err(why) = ended {
            self.course.because(why);
            // A reset takes back what h2 still has: before that, the connection sends it on.
            tokio::task::yield_now().await;
            return Ok(());
        }
        let in_step = self.upload.over && link.input.is_empty() && link.output.is_empty();
        if in_step && download.is_in_step() && self.response.keep_alive {
            self.worker.upstreams.give_back(link);
        }
        Ok(())
    }

    /// The head for the client; `None` if HTTP/2 cannot say it.
    fn write_response(&mut self) -> Option<http::Response<()>> {
        self.head.clear();
        let date = self.worker.date();
        let to = Return {
            is_1_1: true,
            framing: Framing::Empty,
            keep_alive: true,
            session: self.course.session_to_give(),
            upgrade: None,
            edits: &self.course.route().response,
            date: &date,
        };
        headers::to_downstream(self.response, &to, &mut self.head);
        let facts = self.course.facts(self.request);
        if !facts.is_empty() {
            headers::add(&facts, &mut self.head);
        }
        heads::from_http1(self.response.status, &self.head)
    }

    /// Sends the response on, and what is left of the request. Fails with why it cannot.
    fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
        download: &mut Download,
        takes: &mut bool,
    ) -> Poll<Result<(), Reason>> {
        let downloaded = download.poll(cx, self.writer, link);
        self.course.carried(self.upload.carried, download.carried);
        match downloaded {
            Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
            Poll::Ready(Err(Broken::Client)) => return Poll::Ready(Err(Reason::ClientLeft)),
            Poll::Ready(Err(Broken::Endpoint)) => {
                self.course.meter.blame(Failure::Aborted);
                return Poll::Ready(Err(Reason::UpstreamBroke));
            }
            Poll::Pending => {}
        }
        if *takes && self.upload.goes_on(link) {
            match self.upload.poll(cx, self.request, link, &[]) {
                Poll::Ready(Err(Stopped::Client)) => return Poll::Ready(Err(Reason::ClientLeft)),
                Poll::Ready(Err(Stopped::Endpoint | Stopped::Unsent)) => *takes = false,
                Poll::Ready(Ok(())) | Poll::Pending => {}
            }
        }
        let limits = self.course.limits();
        // A call of gRPC may be a stream, too: its client sets a deadline if it wants one.
        let may_rest = headers::is_events(&self.response.fields) || grpc::is_call(&self.request.fields);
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
        ready!(self.deadline.poll(cx, at));
        if let Some(failure) = whose.filter(|_| !may_rest) {
            self.course.meter.blame(failure);
            return Poll::Ready(Err(Reason::UpstreamSilent));
        }
        Poll::Ready(Err(Reason::Idle))
    }

    /// An answer of the balancer's own.
    async fn own(&mut self, Answer { status, kind, text, is_scrape, fields }: Answer) {
        let text = if is_scrape { self.worker.exposition.text().await } else { text };
        self.course.answered(status);
        self.course.carried(self.upload.carried, text.len() as u64);
        let id = Some(self.course.request_id(self.request)).filter(|_| status.is_server_error());
        let mut more = self.course.facts(self.request);
        more.extend_from_slice(&fields);
        let own = Own { status, kind: &kind, text, id, more: &more };
        if !status.is_success() && grpc::is_call(&self.request.fields) {
            self.writer.head(grpc::trailers_only(own_head(self.worker, &own), &own.text), true);
        } else {
            answer(self.worker, self.writer, &own, self.request.method == Method::HEAD).await;
        }
    }
}
