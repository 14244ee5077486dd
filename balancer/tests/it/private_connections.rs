//! Limits on the backend connections that belong to one client.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use http::Method;
use tokio::sync::Barrier;

use crate::balancer::eventually;
use crate::{client, http2, scripted};

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn idle_private_connections_are_limited_and_expire() {
    const REQUESTS: usize = 12;
    for (settings, kept) in [("", 4), ("upstreamIdleTimeout: 100ms\n", 0)] {
        let (open, all_arrived) = (Arc::new(AtomicUsize::new(0)), Arc::new(Barrier::new(REQUESTS)));
        let counted = open.clone();
        let (_registry, _backend, lb) = scripted::system(settings, move |mut connection| {
            let (open, all_arrived) = (counted.clone(), all_arrived.clone());
            async move {
                let Some(_) = connection.request().await else { return };
                open.fetch_add(1, Ordering::SeqCst);
                all_arrived.wait().await;
                connection.respond("200 OK", "").await;
                connection.request().await;
                open.fetch_sub(1, Ordering::SeqCst);
            }
        })
        .await;
        let sender = http2::connect(lb.http).await;
        let login =
            || client::request(Method::GET, "http://shop.example/", &[("authorization", "NTLM a")], "");
        for response in join_all((0..REQUESTS).map(|_| sender.clone().send_request(login()))).await {
            assert_eq!(response.unwrap().status(), 200);
        }
        eventually(&format!("{kept} connections remain"), async || open.load(Ordering::SeqCst) == kept).await;
    }
}
