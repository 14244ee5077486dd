//! Carries a supervisor's probes to a copy.

use flux_probe::{Direct, Failure, Form, FormSearch, Passed, Probe, Unverified};
use futures_util::future::LocalBoxFuture;
use http::HeaderMap;
use http::response::Parts;

/// The head of a response, and the path to which it redirects.
pub type Page = (Parts, Option<String>);

/// Sends probes to the ports of one host.
pub trait Prober {
    /// See [`FormSearch::run`].
    fn check<'a>(
        &'a self,
        probe: &'a Probe,
        forms: &'a [Form],
        search: &'a mut FormSearch,
    ) -> LocalBoxFuture<'a, Result<Passed, Failure>>;

    /// See [`Probe::get`].
    fn get<'a>(
        &'a self,
        probe: &'a Probe,
        form: &'a Form,
        path: &'a str,
        headers: HeaderMap,
    ) -> LocalBoxFuture<'a, Result<Page, Failure>>;

    /// Returns whether the program has asked for a client certificate.
    fn was_asked_for_certificate(&self) -> bool;
}

pub(crate) fn over_tcp(host: &str) -> Box<dyn Prober> {
    Box::new(Direct { host: host.to_owned(), tls: Unverified::default() })
}

impl Prober for Direct {
    fn check<'a>(
        &'a self,
        probe: &'a Probe,
        forms: &'a [Form],
        search: &'a mut FormSearch,
    ) -> LocalBoxFuture<'a, Result<Passed, Failure>> {
        Box::pin(search.run(probe, forms, self))
    }

    fn get<'a>(
        &'a self,
        probe: &'a Probe,
        form: &'a Form,
        path: &'a str,
        headers: HeaderMap,
    ) -> LocalBoxFuture<'a, Result<Page, Failure>> {
        Box::pin(probe.get(form, self, path, headers))
    }

    fn was_asked_for_certificate(&self) -> bool {
        self.tls.was_asked_for_certificate()
    }
}
