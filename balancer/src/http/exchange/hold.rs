//! Phase 3 for a service that is paused or stopped, or whose next copy is coming.

use std::sync::Arc;

use http::Method;

use super::Exchange;
use crate::http::downstream::Downstream;
use crate::http::pause;
use crate::http::select::Selection;

impl<D: Downstream> Exchange<'_, D> {
    /// Waits for `service` to resume, and selects again. Returns `None` if the client leaves.
    pub(super) async fn hold(&mut self, service: Arc<str>) -> Option<Selection> {
        let (request, client) = (self.downstream.request(), self.downstream.client().address.parse().ok());
        let path = self.context.target(request).split('?').next().unwrap_or_default();
        let probed_path = matches!(request.method, Method::GET | Method::HEAD).then(|| path.to_owned());
        let about = (client, probed_path.as_deref());
        let verdict =
            pause::wait(&mut self.context, &service, about, |cx| self.downstream.poll_left(cx)).await;
        self.context.join_deploy(self.downstream.request());
        self.selector.after_pause(&mut self.context, verdict)
    }
}
