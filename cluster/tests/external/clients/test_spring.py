"""Runs the Spring Boot application in spring/ with each of the Consul and Eureka starters."""

import hashlib
import os
import re
import shutil
import subprocess
import urllib.parse
from dataclasses import dataclass
from pathlib import Path

import pytest
from harness import HERE, LOOPBACK, Backend, Process, free_port, request, wait_until

# The service that the balancer of `cluster up` routes to.
SERVICE = "hello"
STARTUP_DEADLINE_S = 240


@pytest.fixture(scope="module")
def jars():
    """Builds the applications once for each version of their sources, outside the checkout."""
    project = HERE / "spring"
    sources = sorted([*project.rglob("pom.xml"), *project.rglob("*.java")])
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()[:16]
    output = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", f"flux-spring-{digest}")
    if not (output / "complete").exists():
        shutil.rmtree(output, ignore_errors=True)
        argv = ["mvn", "--batch-mode", "--quiet", f"-Doutput={output}", "-Dmaven.test.skip", "package"]
        subprocess.run(argv, cwd=project, check=True)
        (output / "complete").touch()
    return {starter: output / starter / "application.jar" for starter in ("consul", "consul-all", "eureka")}


def consul_settings(cluster):
    # The Consul client knows one address, so it gets a node that outlives the leader.
    return {
        "spring.cloud.consul.host": LOOPBACK,
        "spring.cloud.consul.port": urllib.parse.urlsplit(cluster.followers()[0].consul).port,
        "spring.cloud.consul.discovery.hostname": LOOPBACK,
        # By default, the client also returns unhealthy and draining instances.
        "spring.cloud.consul.discovery.query-passing": "true",
    }


def eureka_settings(cluster):
    # The data center is MyOwn, which is Spring's default.
    return {
        "eureka.client.service-url.defaultZone": ",".join(f"{node.eureka}/eureka/" for node in cluster.nodes),
        "eureka.instance.hostname": LOOPBACK,
        "eureka.instance.ip-address": LOOPBACK,
        # Both intervals are 30 s by default.
        "eureka.client.registry-fetch-interval-seconds": 1,
        "eureka.instance.lease-renewal-interval-in-seconds": 1,
        # Shows whether the client could apply each delta.
        "logging.level.com.netflix.discovery.DiscoveryClient": "debug",
    }


@dataclass
class Application:
    name: str
    url: str
    process: Process

    def sees(self, service, urls):
        def matches():
            assert request("GET", f"{self.url}/services/{service}").json() == sorted(urls)
            return True

        wait_until(f"{self.name} sees {urls} as {service}", matches)


def native(cluster, method, path, body=None):
    """Calls the native API, and repeats the call while there is no leader."""
    return wait_until(f"{method} {path} succeeds", lambda: request(method, cluster.leader().rest + path, body).json())


def instances(cluster):
    return native(cluster, "GET", f"/v1/services/{SERVICE}").get("instances", [])


def receives_traffic(cluster, application):
    def responds():
        response = request("GET", f"{cluster.balancer}/port")
        assert (response.status, response.text) == (200, application.url.rpartition(":")[2])
        return True

    wait_until(f"the balancer reaches {application.name}", responds)


def launch(starter, settings, jars, start):
    name, port = f"spring-{starter}", free_port()
    settings = settings | {
        "spring.application.name": SERVICE,
        "server.address": LOOPBACK,
        "server.port": port,
        # Otherwise Spring looks up the machine's own address in DNS.
        "spring.cloud.inetutils.ignored-interfaces": ".*",
    }
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-jar", jars[starter]]
    process = start(name, [*java, *(f"--{key}={value}" for key, value in settings.items())])

    def has_started():
        if process.popen.poll() is not None:
            pytest.fail(f"{name} exited during startup")
        return "Started Application" in process.output()

    wait_until(f"{name} has started", has_started, STARTUP_DEADLINE_S)
    return Application(name, f"http://{LOOPBACK}:{port}", process)


def check_deltas_and_recovery(cluster, application):
    """Checks that the client needs no full fetch after a delta, and survives the loss of its node and its lease."""
    log = application.process.output()
    assert re.search("instances fetched by the delta processor : [1-9]", log)
    assert "The Reconcile hashcodes do not match" not in log
    # The client chooses its node, so each one is killed in turn.
    for node in cluster.nodes:
        cluster.run("kill", node.name)
        [old] = instances(cluster)
        native(cluster, "DELETE", f"/v1/instances/{urllib.parse.quote(old['id'], safe='')}")
        wait_until("the client has registered again", lambda: instances(cluster))
        cluster.run("start", node.name)


@pytest.mark.parametrize("starter", ["eureka", "consul"])
def test_spring_application(starter, jars, cluster, start):
    settings = {"consul": consul_settings, "eureka": eureka_settings}[starter](cluster)
    application = launch(starter, settings, jars, start)
    receives_traffic(cluster, application)
    [own] = instances(cluster)
    assert (own["url"], own["healthPath"]) == (application.url, "/actuator/health")
    application.sees(SERVICE, [application.url])

    service = f"pay-{starter}"
    with Backend() as first, Backend() as second:
        urls = [f"http://{backend.address}" for backend in (first, second)]
        native(cluster, "PUT", f"/v1/instances/{service}-0", {"service": service, "url": urls[0], "ttlMs": 600_000})
        application.sees(service, urls[:1])

        old_leader = cluster.leader()
        cluster.run("kill", old_leader.name)
        native(cluster, "PUT", f"/v1/instances/{service}-1", {"service": service, "url": urls[1], "ttlMs": 600_000})
        application.sees(service, urls)
        native(cluster, "PUT", f"/v1/instances/{service}-0/status", {"status": "DRAINING"})
        application.sees(service, urls[1:])
        for number in range(2):
            native(cluster, "DELETE", f"/v1/instances/{service}-{number}")
        application.sees(service, [])
        wait_until("the service is gone", lambda: service not in request("GET", f"{application.url}/services").json())
        cluster.run("start", old_leader.name)

    assert [instance["regRev"] for instance in instances(cluster)] == [own["regRev"]]
    receives_traffic(cluster, application)
    if starter == "eureka":
        check_deltas_and_recovery(cluster, application)

    application.process.terminate()
    assert instances(cluster) == []


def test_consul_all_starter(jars, cluster, start):
    """This starter also reads keys and follows events."""
    settings = consul_settings(cluster) | {"spring.config.import": "consul:"}
    key = f"{cluster.followers()[0].consul}/v1/kv/config/{SERVICE}/shop/greeting"
    assert request("PUT", key, "hello").json()
    application = launch("consul-all", settings, jars, start)
    assert request("GET", f"{application.url}/greeting").text == "hello"
    assert request("PUT", key, "welcome").json()
    # Spring watches four prefixes in turn, each for 55 s, and the first has no keys.
    wait_until("Spring has refreshed", lambda: request("GET", f"{application.url}/greeting").text == "welcome", 45)
    receives_traffic(cluster, application)
    application.sees(SERVICE, [application.url])
    application.process.terminate()
    assert instances(cluster) == []
