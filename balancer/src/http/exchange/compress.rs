//! Sets up the compression of a response.

use balancer_http1::{Framing, Name};

use super::Exchange;
use crate::http::compression::{self, Coding};
use crate::http::downstream::Downstream;
use crate::http::relay::{Download, Filter};
use crate::upstream::connection::UpstreamConnection;

impl<D: Downstream> Exchange<'_, D> {
    /// Decides on the response's coding, and adds a filter to `download` if it is compressed.
    #[inline(never)]
    pub(super) fn start_compression(&mut self, download: &mut Download, upstream: &UpstreamConnection) {
        let route = self.context.route();
        let Some(settings) = &route.compression else { return };
        let (declared, received) = (self.response.fields.first(Name::ContentLength), upstream.input.bytes());
        let length = match self.response.framing {
            _ if declared.is_some() => declared.and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
            // Many servers send even a short body in chunks. A wrong guess only leaves the body as it is.
            Some(Framing::Chunked) => received.ends_with(b"0\r\n\r\n").then_some(received.len() as u64),
            _ => download.decoder.remaining(),
        };
        let response = (&*self.response, &route.response);
        self.context.coding = compression::choose(settings, self.downstream.request(), response, length);
        if let Coding::Encoded(encoding) = self.context.coding {
            download.filter = self.context.worker.encoders.open(encoding).map(Filter::new);
            match download.filter {
                Some(_) => self.context.log_field("encoding", encoding.name()),
                None => self.context.coding = Coding::Identity,
            }
        }
    }
}
