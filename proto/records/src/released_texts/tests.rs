//! Programs of different releases exchange these texts, so none of them may change.

use super::*;

#[test]
fn reasons_of_obstacles_keep_their_wording() {
    for (reason, text) in [
        (
            NotReady::Ejected { cause: "5 failed requests in a row", seconds: 30 },
            "5 failed requests in a row; ejected for 30 s",
        ),
        (
            NotReady::BadStatus { status: 404, path: "/up", setting: "--health-path" },
            "health check got 404 for /up, set by --health-path",
        ),
        (
            NotReady::TagRejected { detail: "bad (urlprefix-/)" },
            "a route in its tags is rejected: bad (urlprefix-/)",
        ),
        (
            NotReady::Other("health check failed: certificate rejected"),
            "health check failed: certificate rejected",
        ),
    ] {
        assert_eq!(reason.to_string(), text);
        assert_eq!(NotReady::parse(text), reason);
    }
}

#[test]
fn bad_status_is_recognised_without_the_end_of_its_text() {
    for (text, path) in [("health check got 503", ""), ("health check got 503 for /lo", "/lo")] {
        assert_eq!(NotReady::parse(text), NotReady::BadStatus { status: 503, path, setting: "" });
    }
}

#[test]
fn lags_of_participants_keep_their_wording() {
    for (lag, text) in [
        (Lag::Unreachable { seconds: 4 }, "unreachable for 4 s"),
        (Lag::NoReport, "has not reported to the current leader yet"),
        (Lag::Behind { applied: 0, needed: 0 }, "has no catalog of this cluster yet"),
        (Lag::Behind { applied: 7, needed: 9 }, "has applied revision 7, not yet 9"),
    ] {
        assert_eq!(lag.to_string(), text);
        assert_eq!(Lag::parse(text), Some(lag));
    }
    assert_eq!(Lag::parse("2 requests in flight"), None);
}

#[test]
fn refusals_of_routes_keep_their_wording() {
    for (refusal, text) in [
        (
            RouteRefusal::HostTaken { host: "a.test", owner: "pay" },
            "the host a.test belongs to the service pay",
        ),
        (
            RouteRefusal::HostTaken { host: "*.test", owner: "pay" },
            "*.test covers a host that belongs to the service pay",
        ),
        (
            RouteRefusal::LiftsPolicy { loss: "a.test would be public" },
            "a.test would be public: keep the policy, or confirm with --allow-public (allowPublic in the API)",
        ),
    ] {
        assert_eq!(refusal.to_string(), text);
        assert_eq!(RouteRefusal::parse(text), Some(refusal));
    }
    assert_eq!(RouteRefusal::parse("this node belongs to another cluster"), None);
}

#[test]
fn objection_for_lost_balancers_keeps_its_wording() {
    let objection = LostObjection { cause: "lb is lost" };
    let text = "lb is lost; reconnect the balancer, run `registryctl balancers remove` if it is gone, or give --ignore-lost-balancers";
    assert_eq!(objection.to_string(), text);
    assert_eq!(LostObjection::parse(text), Some(objection));
    assert_eq!(LostObjection::parse("the new copy exited"), None);
}

#[test]
fn short_texts_keep_their_wording() {
    let left = MinDrainLeft { seconds: 12 };
    assert_eq!(left.to_string(), "12 s left");
    assert_eq!(MinDrainLeft::parse("12 s left"), Some(left));

    let balancer = StoppedBalancer { name: "b" };
    let text = "the balancer b has stopped, and applies this only once it reaches the registry again";
    assert_eq!(balancer.to_string(), text);
    assert_eq!(StoppedBalancer::parse(text), Some(balancer));

    let order = PendingOrder { name: "a.test" };
    assert_eq!(order.to_string(), "ordering a.test");
    assert_eq!(PendingOrder::parse("ordering a.test"), Some(order));

    let host = VanishedHost { name: "b" };
    assert_eq!(host.to_string(), "b vanished, and was not waited for");
    assert_eq!(VanishedHost::parse("b vanished, and was not waited for"), Some(host));
}
