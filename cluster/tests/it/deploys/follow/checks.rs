//! The requests that a deploy brings to a site without visitors.

use super::{Site, one_node};
use crate::support::with_cluster;

#[test]
fn check_takes_the_route_of_a_visitor() {
    with_cluster(one_node("follow_checks"), async |cluster| {
        let site = Site::start(cluster, 1, "--version shop1 --route shop.test/shop --strip-prefix").await;
        let output = site.deploy(7, "loop").await;
        assert!(output.contains("the check of shop.test/shop got a redirect loop"), "{output}");
        let output = site.deploy(0, "shop2 --check /shop/ --check /shop/absent").await;
        assert_eq!(output.matches("not checked").count(), 1, "{output}");
        assert!(output.contains("not checked: shop.test/shop/absent got 404"), "{output}");
    });
}

#[test]
fn check_waits_for_a_cold_copy_and_refuses_404_unless_that_is_allowed() {
    with_cluster(one_node("follow_statuses"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        site.deploy(0, "cold").await;
        let output = site.deploy(7, "shop").await;
        assert!(output.contains("the check of / got 404, but cold passes it"), "{output}");
        site.deploy(0, "shop --allow-status-change").await;
    });
}

#[test]
fn check_refuses_500_where_the_old_copy_responds_with_404() {
    with_cluster(one_node("follow_api"), async |cluster| {
        let site = Site::start(cluster, 1, "--version shop1").await;
        let output = site.deploy(7, "errors").await;
        assert!(output.contains("the check of / got 500, but from shop1 it got 404"), "{output}");
    });
}

#[test]
fn reload_refuses_403_unless_that_is_allowed() {
    with_cluster(one_node("follow_login"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        std::fs::write(site.path("login"), "").unwrap();
        let reload = format!("reload {}", site.hosts[0].id().unwrap());
        site.expect(1, &reload).await;
        assert!(site.log(0).contains(
            "got 403, but the old copy passes it; if that is intended, give --allow-status-change"
        ));
        site.expect(0, &format!("{reload} --allow-status-change")).await;
    });
}
