"""Gives the same tags to Traefik and to the balancer, and compares where requests go."""

import json
import os
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from harness import LOOPBACK, POLL_INTERVAL_S, Cluster, Process, wait_until
from testkit import free_port, request

DOCUMENTED = Path(__file__).resolve().parents[4] / "docs/reference/routes.md"

# The tags of each instance, after `traefik.http.`. Its service is its id up to the hyphen.
INSTANCES = {
    "shop-1": ["routers.shop.rule=Host(`shop.test`) || Host(`www.shop.test`)", "routers.shop.entrypoints=web"],
    "api-1": [
        "routers.api.rule=(Host(`shop.test`) || Host(`api.test`)) && PathPrefix(`/api`)",
        "routers.api.middlewares=api",
        "middlewares.api.stripprefix.prefixes=/api",
    ],
    "login-1": ["routers.login.rule=Host(`API.test`) && (Path(`/login`) || Path(`/api/v2/login`) || Path(`/api/v2/in`))"],
    "docs-1": [
        "routers.docs.rule=Host(`docs.test`)",
        "routers.docs.middlewares=docs",
        "middlewares.docs.stripprefix.prefixes=/api/v2,/static",
    ],
    "assets-1": ["routers.assets.rule=PathPrefix(`/static`)"],
    "port-1": ["routers.port.rule=Host(`port.test`)", "services.port.loadbalancer.server.port={port}"],
    "tls-1": ["routers.tls.rule=Host(`tls.test`)", "routers.tls.tls=true"],
    "locked-1": ["routers.locked.rule=Host(`locked.test`)", "routers.locked.middlewares=missing@file"],
    "both-1": ["routers.both.rule=Host(`both.test`)"],
    "both-2": ["routers.both.rule=Host(`both.test`) || Host(`more.test`)"],
    "off-1": ["routers.off.rule=Host(`off.test`)"],
}
NAMES = ["shop", "WWW.Shop", "api", "docs", "port", "tls", "locked", "both", "off", "unknown"]
PATHS = [
    *["/", "/x", "/x/y?q=1", "/api", "/api/", "/api/x?q=/api", "/api/v2", "/api/v2/x", "/api/v2/login", "/api/v2/in/"],
    *["/apiary", "/API", "/login", "/login/", "/login?next=/", "/static", "/static/a.css", "/x/static", "/x%20y", "/a.b"],
]


class Echo(BaseHTTPRequestHandler):
    """Responds with the name of its server and the path that it got."""

    def do_GET(self) -> None:
        body = f"{self.server.server_name} {self.path}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def instances(cluster: Cluster) -> Iterator[None]:
    servers = []
    for name, keys in INSTANCES.items():
        server = ThreadingHTTPServer((LOOPBACK, 0), Echo)
        server.server_name = name.split("-")[0]
        threading.Thread(target=server.serve_forever, args=(POLL_INTERVAL_S,), daemon=True).start()
        servers.append(server)
        tags = [f"traefik.enable={str(name != 'off-1').lower()}"]
        tags += [f"traefik.http.{key.format(port=server.server_port)}" for key in keys]
        port = 1 if name == "port-1" else server.server_port
        record = {"ID": name, "Name": server.server_name, "Address": LOOPBACK, "Port": port, "Tags": tags}
        assert request("PUT", f"{cluster.nodes[0].consul}/v1/agent/service/register", record).status == 200
    yield
    for server in servers:
        server.shutdown()
        server.server_close()


@pytest.fixture(scope="module")
def proxies(cluster: Cluster, instances: None, start: Callable[..., Process], work: Path) -> tuple[str, str]:
    """The addresses of Traefik and of the balancer."""
    traefik, port, node = f"{LOOPBACK}:{free_port()}", free_port(), cluster.nodes[0]
    catalog = {"endpoint": {"address": node.consul.removeprefix("http://")}, "watch": True, "refreshInterval": "1s"}
    configs = {
        "traefik": {
            "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
            "entryPoints": {"web": {"address": traefik}},
            "providers": {"providersThrottleDuration": "100ms", "consulCatalog": catalog},
        },
        "balancer": {
            "host": LOOPBACK,
            "port": port,
            "admin": f"{LOOPBACK}:0",
            "serviceRegistryURL": node.rest,
            "stateDir": str(work / "state"),
            "tagRoutes": {"formats": ["traefik"], "hosts": ["*"]},
        },
    }
    for name, config in configs.items():
        (work / f"{name}.yml").write_text(json.dumps(config))
    start("traefik", ["traefik", f"--configFile={work / 'traefik.yml'}"])
    start("balancer", [os.environ["CLUSTER"], "balancer", "--config", work / "balancer.yml"])
    addresses = traefik, f"{LOOPBACK}:{port}"
    for address in addresses:
        wait_until(f"{address} has its routes", lambda at=address: answer(at, "port.test", "/") == "port /")
    return addresses


def answer(proxy: str, host: str, path: str) -> str:
    """Returns the service and the path that it got, or else the status."""
    response = request("GET", f"http://{proxy}{path}", headers={"Host": host})
    return response.text if response.status == 200 else str(response.status)


def difference(name: str, path: str) -> tuple[str, str, str] | None:
    """Returns the documented difference that applies to a request, with the answers of Traefik and of the balancer."""
    elsewhere = f"assets {path}" if path.startswith("/static") else "404"
    if name == "locked":
        return "Unknown middleware", elsewhere, "503"
    if name == "both":
        return "Instances that disagree", elsewhere, f"both {path}"
    if name == "docs" and path.startswith("/static"):
        return "Precedence", elsewhere, f"docs {path.removeprefix('/static') or '/'}"
    if name == "port" and path.startswith("/static"):
        return "Precedence", elsewhere, f"port {path}"
    if name in ("shop", "api") and path == "/apiary":
        return "Prefixes", "api /ary", "shop /apiary" if name == "shop" else "404"
    return None


def test_only_the_documented_differences(proxies: tuple[str, str]) -> None:
    requests = [(name, path) for name in NAMES for path in PATHS]
    assert len(requests) == 200
    unexpected, seen, reached = [], set(), set()
    for name, path in requests:
        theirs, ours = (answer(proxy, f"{name}.test", path) for proxy in proxies)
        title, *want = difference(name, path) or (None, theirs, theirs)
        if [theirs, ours] != want:
            unexpected.append(f"{name}.test{path}: Traefik gives {theirs!r} and the balancer {ours!r}; expected {want}")
        seen.add(title)
        if title is None:
            reached.add(ours.split()[0])
    assert not unexpected, "\n".join(unexpected)
    assert reached == {"shop", "api", "login", "docs", "assets", "port", "404"}
    assert all(f"| {title} |" in DOCUMENTED.read_text() for title in seen - {None})
