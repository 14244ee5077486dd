//! [`Downstream`] for one HTTP/2 stream. If the client resets the stream, the exchange is cancelled, which drops its
//! upstream connection.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use balancer_http1::{Framing, Request, Response};
use h2::RecvStream;
use http::{Method, StatusCode, header};

use super::body::{self, RequestReader};
use super::client::Client;
use super::heads;
use super::streams::Stream;
use super::writer::Writer;
use crate::http::context::RequestContext;
use crate::http::downstream::{Abort, Downstream, InvalidField, ListenerKind, Outcome, UpstreamResponse};
use crate::http::exchange::Exchange;
use crate::http::forwarded::{self, RealClient};
use crate::http::headers::{self, DownstreamResponseParts, LocalReplyParts};
use crate::http::relay::{ClientError, Download, DownloadError, Upload, UploadError};
use crate::http::worker::Worker;
use crate::http::{local_reply, response_head};
use crate::message::{Http2Fields, Trailers};
use crate::net::deadline::Deadline;
use crate::telemetry::access::reason::Reason;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::binding::Bindings;
use crate::upstream::connection::UpstreamConnection;
use crate::{clock, grpc};

/// Returns the task that serves `received` and writes the response to `writer`.
///
/// The head is converted first, while it is in the CPU's cache, so that the task need not hold it. An `async fn` would also
/// store each argument twice.
pub fn serve(
    client: Rc<Client>,
    stream: Stream,
    received: http::Request<RecvStream>,
    writer: Writer,
) -> impl Future<Output = ()> {
    let (parts, body) = received.into_parts();
    let mut request = client.worker.take_request();
    let (converted, is_head) =
        (heads::read(&parts, body.is_end_stream(), &mut request), parts.method == Method::HEAD);
    async move {
        let _active = stream;
        let worker = &client.worker;
        let mut buffers = worker.exchange_buffers.take();
        match converted {
            Err(why) => {
                let reply = local_reply::reject_malformed(worker, &client.peer.address, why.status(), why);
                send_local_reply(worker, &writer, &reply, is_head).await;
            }
            Ok(()) => {
                let real_client = match client.peer.listener {
                    ListenerKind::Internal(_) => None,
                    _ => forwarded::resolve(
                        worker.table.latest().table.routes.forwarding(),
                        &mut request,
                        &client.peer.address,
                        client.peer.scheme,
                    ),
                };
                let (reader, timer) = (RequestReader::new(body, &request), worker.deadlines.add());
                let downstream = H2Downstream {
                    client: &client,
                    real_client,
                    request: &mut request,
                    reader,
                    writer: &writer,
                    timer,
                };
                let mut exchange = Exchange::new(worker, downstream, &mut buffers);
                let outcome = tokio::select! {
                    biased;
                    outcome = exchange.run() => Some(outcome),
                    () = writer.gone() => None,
                };
                match outcome {
                    None => record_reset(&mut exchange),
                    // Dropping the writer resets the stream, which discards the data that `h2` still holds. Let the connection
                    // send that data first.
                    Some(Outcome::Truncated) => tokio::task::yield_now().await,
                    Some(Outcome::Complete | Outcome::ClientGone) => {}
                }
            }
        }
        worker.requests.give_back(request);
        buffers.release(worker);
    }
}

/// Records that the client reset the stream or closed the connection.
fn record_reset(exchange: &mut Exchange<'_, H2Downstream<'_>>) {
    exchange.context.set_reason(Reason::ClientLeft);
    let fields = &exchange.downstream.request.fields;
    // A gRPC call without a deadline may be an idle stream, so its duration does not measure the endpoint's latency.
    if exchange.upload.complete && (!grpc::is_call(fields) || grpc::has_deadline(fields)) {
        exchange.context.metrics.attempt_abandoned();
        exchange.count_client_timeout();
    }
}

fn local_reply_head(worker: &Worker, reply: &LocalReplyParts<'_>) -> http::Response<()> {
    let mut fields = Http2Fields::with_capacity(8, 256);
    headers::local_reply_fields(reply, &worker.date.now(), &mut fields);
    fields.into_response(reply.status).expect("the headers of a local reply are valid")
}

/// Sends a local reply, and waits up to the body idle timeout for `h2` to accept it.
async fn send_local_reply(worker: &Worker, writer: &Writer, reply: &LocalReplyParts<'_>, head_only: bool) {
    let end_stream = head_only || reply.body.is_empty();
    writer.head(local_reply_head(worker, reply), end_stream);
    if !end_stream {
        writer.send(reply.body.clone(), true);
    }
    let (timer, until) = (worker.deadlines.add(), clock::now() + worker.body_idle_timeout());
    poll_fn(|cx| match writer.poll_taken(cx) {
        Poll::Ready(_) => Poll::Ready(()),
        Poll::Pending => timer.poll(cx, until),
    })
    .await;
}

struct H2Downstream<'a> {
    client: &'a Client,
    real_client: Option<Box<RealClient>>,
    request: &'a mut Request,
    reader: RequestReader,
    writer: &'a Writer,
    timer: Deadline,
}

impl Downstream for H2Downstream<'_> {
    const IS_HTTP2: bool = true;

    fn request(&self) -> &Request {
        self.request
    }

    fn request_mut(&mut self) -> &mut Request {
        self.request
    }

    fn listener(&self) -> &ListenerKind {
        &self.client.peer.listener
    }

    fn client(&self) -> ClientInfo<'_> {
        let peer = &self.client.peer;
        forwarded::client_info(self.real_client.as_deref(), &peer.address, peer.scheme, "HTTP/2")
    }

    fn timer(&self) -> &Deadline {
        &self.timer
    }

    fn is_grpc(&self) -> bool {
        grpc::is_call(&self.request.fields)
    }

    fn bindings(&self) -> &Bindings {
        &self.client.bindings
    }

    fn poll_closed(&mut self, _: &mut Context<'_>) -> Poll<()> {
        // `serve` cancels the exchange when the stream is reset.
        Poll::Pending
    }

    fn poll_body(&mut self, cx: &mut Context<'_>, data: &mut Vec<u8>) -> Poll<Result<bool, ClientError>> {
        let polled = self.reader.poll_read(cx, data);
        if self.reader.needs_wide_window() {
            self.client.streams.request_wide_windows();
        }
        polled
    }

    fn rewind_body(&mut self, upload: &mut Upload) {
        self.reader.rewind(upload);
    }

    fn poll_upload(
        &mut self,
        cx: &mut Context<'_>,
        upload: &mut Upload,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), UploadError>> {
        if upload.replay.has_stored_bytes() {
            ready!(upload.poll_send_stored(cx, self.request, &self.request_trailers(), upstream, head))?;
            if upload.complete {
                return Poll::Ready(Ok(()));
            }
        }
        let polled = self.reader.poll_upload(cx, upload, self.request, upstream, head);
        if self.reader.needs_wide_window() {
            self.client.streams.request_wide_windows();
        }
        polled
    }

    fn request_trailers(&self) -> Trailers<'_> {
        self.reader.trailers()
    }

    fn send_continue(&mut self, _: &mut Context<'_>) {
        let mut head = http::Response::new(());
        *head.status_mut() = StatusCode::CONTINUE;
        self.writer.interim(head);
    }

    fn send_interim(&mut self, _: &mut Context<'_>, response: &Response) {
        let mut fields = Http2Fields::for_forwarding(&response.fields, 0);
        headers::interim(response, &mut fields);
        if let Some(head) = fields.into_response(response.status) {
            self.writer.interim(head);
        }
    }

    fn start_response(
        &mut self,
        context: &RequestContext,
        response: UpstreamResponse<'_>,
        download: &mut Download,
        _: &mut Vec<u8>,
    ) -> Result<(), InvalidField> {
        let parts = DownstreamResponseParts {
            is_http11: true,
            framing: Framing::Empty,
            keep_alive: true,
            upgrade: None,
            edits: &context.route().response,
            date: &context.worker.date.now(),
        };
        let mut fields = Http2Fields::for_forwarding(&response.head.fields, parts.edits.added_lines().len());
        headers::to_downstream(response.head, &parts, &mut fields);
        response_head::finish(context, self.request, &self.client(), response.head, &mut fields);
        let mut converted = fields.into_response(response.head.status).ok_or(InvalidField)?;
        download.complete = response.is_over;
        if download.complete && self.is_grpc() {
            // The client would take the length for metadata of the call.
            converted.headers_mut().remove(header::CONTENT_LENGTH);
        }
        self.writer.head(converted, download.complete);
        Ok(())
    }

    fn poll_download(
        &mut self,
        cx: &mut Context<'_>,
        download: &mut Download,
        upstream: &mut UpstreamConnection,
        _: &[u8],
    ) -> Poll<Result<(), DownloadError>> {
        body::poll_download(cx, download, self.writer, upstream)
    }

    fn abort(&mut self, how: Abort) {
        match how {
            Abort::Reset(code) => self.writer.set_reset_code(code),
            Abort::Trailers(lines) if self.writer.can_end() => {
                let trailers = Trailers::of_lines(lines).into_map();
                self.writer.trailers(trailers.expect("the balancer's own trailers are valid"));
            }
            Abort::Trailers(_) => {}
        }
    }

    fn is_write_batched(&mut self) -> bool {
        false
    }

    async fn send_local_reply(&mut self, reply: &LocalReplyParts<'_>, _: bool) -> Outcome {
        let worker = &self.client.worker;
        if !reply.status.is_success() && self.is_grpc() {
            self.writer.head(grpc::trailers_only(local_reply_head(worker, reply), &reply.body), true);
        } else {
            send_local_reply(worker, self.writer, reply, self.request.method == Method::HEAD).await;
        }
        Outcome::Complete
    }

    async fn tunnel(
        &mut self,
        _: &mut RequestContext,
        _: &Response,
        _: &mut UpstreamConnection,
        _: &mut Vec<u8>,
    ) -> Outcome {
        unreachable!("the attempt loop rejects a 101 response to an HTTP/2 request")
    }
}
