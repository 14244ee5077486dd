//! The registry's view of where a real balancer sends traffic.

use cluster::Options;
use serde_json::Value;

use super::expect;
use crate::support::{
    TIMEOUT, eventually, fresh_dir, get_json, instance_of, options, rest_urls, with_cluster,
};

#[test]
fn the_registry_knows_which_instances_the_routes_select() {
    let config = fresh_dir("rotation_config").join("balancer.yaml");
    let route_to = |service: &str| {
        std::fs::write(&config, format!("routes:\n- service: {service}\n"))
            .expect("the directory is writable");
    };
    route_to("hello");
    let balancer_args = vec!["--config".to_owned(), config.display().to_string()];
    let options = Options { nodes: 1, balancers: 1, backends: 1, balancer_args, ..options("rotation") };
    with_cluster(options, async |cluster| {
        let (id, node) = (instance_of(cluster, "backend-1"), &rest_urls(cluster)["node-1"]);
        let reaches = async |state: &str| {
            let url = format!("{node}/v1/instances/{id}/rotation");
            let has_state = |response: &Value| response["participants"][0]["state"] == state;
            eventually(state, TIMEOUT, async || get_json(&url).await.ok().filter(has_state)).await;
        };
        reaches("IN_ROTATION").await;
        expect(cluster, 0, &["service", "set", "hello", "--traffic", "other=100"]).await;
        reaches("STANDBY").await;
        route_to("elsewhere");
        reaches("NOT_ROUTED").await;
        let output = expect(cluster, 0, &["wait", &id]).await;
        assert!(output.contains("warning: no balancer has a route to the instance"), "{output}");
    });
}
