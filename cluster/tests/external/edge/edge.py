"""Real programs through two balancers. run.sh runs it:

edge.py PATH/TO/cluster WORK_DIRECTORY REGISTRY_URL [TEST...]
"""

import json
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import testkit

PATIENCE_S = 60
PAGE = "<!doctype html><title>Rows</title>" + "".join(f"<p>row {n}</p>" for n in range(4000)) + "<p>the end</p>"

CONFIG = """
name: {name}
workers: 1
admin: 127.0.0.1:{admin}
serviceRegistryURL: {registry}
stateDir: state
accessLog: {name}.access
compress: true
listeners:
  - address: 127.0.0.1:{http}
  - {{ address: "127.0.0.1:{postgres}", tcp: {{ service: postgres, tag: primary }} }}
  - {{ address: "127.0.0.1:{redis}", tcp: {{ service: redis }} }}
policies:
  staff: {{ basicAuth: {{ usersFile: users }} }}
  sso: {{ forwardAuth: {{ service: oauth2-proxy, path: /, copyHeaders: [x-auth-request-email] }} }}
routes:
  - {{ match: {{ path: /oauth2 }}, service: oauth2-proxy }}
  - {{ match: {{ path: /wiki }}, service: web, policy: sso }}
  - {{ match: {{ path: /staff }}, service: web, policy: staff }}
  - {{ service: web }}
"""


def run(*argv: str | Path | int, **options: Any) -> str:
    result = subprocess.run(
        list(map(str, argv)), capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False, **options
    )
    assert result.returncode == 0, f"{argv} failed: {result.stdout}{result.stderr}"
    return result.stdout


def until(what: str, condition: Callable[[], Any]) -> None:
    testkit.wait_until(what, condition, PATIENCE_S, (OSError,))


def query(port: int, sql: str) -> bool:
    """Runs `sql` on a new PostgreSQL connection, and returns whether it succeeded."""
    startup = struct.pack("!I", 3 << 16) + b"user\0postgres\0\0"
    text = sql.encode() + b"\0"
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as connection:
        connection.sendall(struct.pack("!I", len(startup) + 4) + startup)
        connection.sendall(b"Q" + struct.pack("!I", len(text) + 4) + text + b"X\0\0\0\4")
        return b"INSERT 0 1" in connection.makefile("rb").read()


class Application(BaseHTTPRequestHandler):
    """The service `web`, and an OAuth provider that signs everyone in as Ann."""

    database_port = 0

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        if url.path == "/provider/login":
            asked = dict(urllib.parse.parse_qsl(url.query))
            answer = urllib.parse.urlencode({"code": "1", "state": asked["state"]})
            self.respond(302, "", {"Location": f"{asked['redirect_uri']}?{answer}"})
        elif url.path == "/provider/user":
            self.respond(200, json.dumps({"email": "ann@example.com"}), {"Content-Type": "application/json"})
        elif url.path.startswith("/wiki"):
            self.respond(200, f"{self.path} for {self.headers['X-Auth-Request-Email']}", {"Content-Type": "text/plain"})
        else:
            self.respond(200, PAGE, {"Content-Type": "text/html"})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/provider/token":
            self.respond(200, json.dumps({"access_token": "token"}), {"Content-Type": "application/json"})
        else:
            self.respond(200 if query(self.database_port, "insert into orders default values") else 500, "", {})

    def respond(self, status: int, text: str, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(text))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: Any) -> None:
        pass


class System:
    """The application and two balancers."""

    def __init__(self, cluster: str, work: Path, registry: str, stack: ExitStack) -> None:
        self.cluster, self.work, self.registry, self.stack = cluster, work, registry, stack
        ThreadingHTTPServer.request_queue_size = 128
        server = ThreadingHTTPServer(("127.0.0.1", 0), Application)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.application = f"http://127.0.0.1:{server.server_port}"
        run("htpasswd", "-cbB", work / "users", "ann", "pä:ss")
        self.ports = [{key: testkit.free_port() for key in ("admin", "http", "postgres", "redis")} for _ in range(2)]
        self.balancers = []
        for number, ports in enumerate(self.ports):
            name = f"edge-{number}"
            (work / f"{name}.yaml").write_text(CONFIG.format(name=name, registry=registry, **ports))
            self.balancers.append(self.start(name, cluster, "balancer", "--config", f"{name}.yaml"))
        self.urls = [f"http://127.0.0.1:{ports['http']}" for ports in self.ports]
        until("both balancers have joined", lambda: self.ctl("balancers").count("edge-") >= len(self.ports))
        self.register("web", self.application)

    def start(self, name: str, *argv: str | Path | int) -> "subprocess.Popen[bytes]":
        with (self.work / f"{name}.log").open("w") as log:
            process = subprocess.Popen(list(map(str, argv)), cwd=self.work, stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def ctl(self, *arguments: str) -> str:
        return run(self.cluster, "registryctl", "--endpoints", self.registry, *arguments)

    def register(self, service: str, url: str, **fields: Any) -> None:
        body = {"service": service, "url": url, "ttlMs": 600_000, **fields}
        testkit.request("PUT", f"{self.registry}/v1/instances/{service}", body).json()
        self.ctl("wait", service)

    def browse(self, path: str) -> str:
        flags = ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"]
        flags += ["--disable-background-networking", f"--user-data-dir={self.work / 'profile'}"]
        return run("chromium", *flags, "--dump-dom", self.urls[0] + path)

    def logged(self, path: str) -> dict[str, Any]:
        def find() -> Any:
            lines = (self.work / "edge-0.access").read_text().split("\n")[:-1]
            return next((line for line in map(json.loads, lines) if line.get("path") == path), None)

        return testkit.wait_until(f"{path} is logged", find, PATIENCE_S)


def passwords(system: System) -> None:
    for user, status in [("ann:pä:ss", "200"), ("ann:pass", "401")]:
        assert run("curl", "-so/dev/null", "-w%{http_code}", "-u", user, f"{system.urls[0]}/staff") == status


def sign_in(system: System) -> None:
    port, provider, url = testkit.free_port(), f"{system.application}/provider", system.urls[0]
    flags = "--reverse-proxy --set-xauthrequest --upstream=static://202 --skip-provider-button --cookie-secure=false"
    flags += f" --provider=keycloak --client-id=a --client-secret=b --email-domain=* --cookie-secret={'c' * 32}"
    flags += f" --login-url={provider}/login --redeem-url={provider}/token --validate-url={provider}/user"
    flags += f" --http-address=127.0.0.1:{port} --redirect-url={url}/oauth2/callback"
    proxy = system.start("oauth2-proxy", "oauth2-proxy", *flags.split())
    system.register("oauth2-proxy", f"http://127.0.0.1:{port}", healthPath="/ping")
    forged = testkit.request("GET", f"{url}/wiki", headers={"X-Auth-Request-Email": "root@example.com"})
    assert forged.status == 302 and forged.headers["Location"].startswith(f"{provider}/login"), forged
    assert "/wiki/page?a=1 for ann@example.com" in system.browse("/wiki/page?a=1")
    curl = ["curl", "-sL", "-b", "", "-H", "X-Auth-Request-Email: root@example.com", f"{url}/wiki"]
    assert run(*curl) == "/wiki for ann@example.com"
    proxy.kill()
    proxy.wait()
    assert testkit.request("GET", f"{url}/wiki").status == 503


def compression(system: System) -> None:
    for encoding in ("gzip", "zstd"):
        for version in ("--http1.1", "--http2-prior-knowledge"):
            path = f"/{encoding}{version}"
            text = run("curl", "-sS", "--compressed", version, "-H", f"Accept-Encoding: {encoding}", system.urls[0] + path)
            line = system.logged(path)
            assert text == PAGE and line["encoding"] == encoding and line["bytes_out"] < len(PAGE) / 3, line
    assert "<p>the end</p>" in system.browse("/browser")
    assert system.logged("/browser")["encoding"] == "zstd"


def redis(system: System) -> None:
    port, front = testkit.free_port(), system.ports[0]["redis"]
    system.start("redis", "redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "")
    system.register("redis", f"http://127.0.0.1:{port}")
    run("redis-benchmark", "-p", front, "-t", "incr", "-n", 2000, "-c", 10, "-P", 4, "-q")
    assert run("redis-cli", "-p", front, "get", "counter:__rand_int__") == "2000\n"
    run("redis-cli", "-p", front, "-x", "set", "large", input=PAGE * 40)
    assert run("redis-cli", "-p", front, "get", "large") == PAGE * 40 + "\n"


@contextmanager
def postgres(system: System) -> Iterator[Callable[..., str]]:
    """Starts and registers PostgreSQL, and yields a function that runs `pg_ctl` on it."""
    home, port = system.work / "postgres", testkit.free_port()
    home.mkdir()
    system.work.chmod(0o711)
    shutil.chown(home, "postgres")
    run("initdb", "--no-sync", "--auth=trust", "data", user="postgres", cwd=home)
    settings = f"-p {port} -h 127.0.0.1 -k {home} -F"

    def pg_ctl(*arguments: str) -> str:
        return run("pg_ctl", "-D", "data", "-l", "log", "-o", settings, "-w", *arguments, user="postgres", cwd=home)

    pg_ctl("start")
    try:
        system.register("postgres", f"http://127.0.0.1:{port}", tags=["primary"])
        yield pg_ctl
    finally:
        pg_ctl("stop", "-m", "immediate")


def database_restart(system: System) -> None:
    """Pauses `web` under load, restarts its database and resumes it. No request may fail or run twice."""
    Application.database_port = system.ports[0]["postgres"]
    target = ["-h", "127.0.0.1", "-p", str(Application.database_port), "-U", "postgres"]
    statuses: list[int] = []
    is_over = threading.Event()

    def order(url: str) -> None:
        while not is_over.wait(0.01) and len(statuses) < 100_000:
            statuses.append(testkit.request("POST", f"{url}/orders", "x", timeout=PATIENCE_S).status)

    def held() -> int:
        scrapes = [testkit.request("GET", f"http://127.0.0.1:{ports['admin']}/metrics").text for ports in system.ports]
        return sum(int(scrape.split("\nbalancer_requests_held ")[1].split()[0]) for scrape in scrapes)

    with postgres(system) as pg_ctl, ThreadPoolExecutor(8) as pool:
        run("pgbench", *target, "--initialize", "--quiet")
        assert "processed: 200/200" in run("pgbench", *target, "--client=4", "--transactions=50")
        run("psql", *target, "-c", "create table orders (id serial)")
        clients = [pool.submit(order, url) for url in system.urls * 4]
        try:
            until("orders arrive", lambda: len(statuses) > 50)
            system.ctl("service", "pause", "web", "--max-hold", "50s", "--wait")
            pg_ctl("stop", "-m", "fast")
            until("every client is held", lambda: held() == len(clients))
            assert "paused" in system.ctl("service", "get", "web")
            pg_ctl("start")
            before = len(statuses)
            system.ctl("service", "resume", "web", "--wait")
            until("orders arrive again", lambda: len(statuses) > before + 50)
        finally:
            is_over.set()
        for client in clients:
            client.result()
        assert set(statuses) == {200}, statuses
        assert int(run("psql", *target, "-Atc", "select count(*) from orders")) == len(statuses)


def maintenance(system: System) -> None:
    system.ctl("service", "stop", "web", "--message", "Back at 14:00 <b>", "--allow", "127.0.0.2", "--wait")
    assert "<p>Back at 14:00 &lt;b&gt;</p>" in system.browse("/")
    assert run("curl", "-s", "--interface", "127.0.0.2", system.urls[1]) == PAGE
    system.ctl("service", "resume", "web", "--wait")
    assert run("curl", "-s", system.urls[1]) == PAGE


def lost_balancer(system: System) -> None:
    """A balancer that cannot confirm a pause makes it fail, also once it counts as lost."""
    system.balancers[1].send_signal(signal.SIGSTOP)
    pause = [system.cluster, "registryctl", "--endpoints", system.registry, "service", "pause", "web", "--wait"]
    result = subprocess.run(pause, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert result.returncode not in (0, 4) and "edge-1" in result.stderr, result
    system.ctl("service", "resume", "web", "--wait")


TESTS = [passwords, sign_in, compression, redis, database_restart, maintenance, lost_balancer]


def main(cluster: str, work: str, registry: str, *names: str) -> None:
    tests = {test.__name__: test for test in TESTS}
    with ExitStack() as stack:
        try:
            system = System(cluster, Path(work), registry, stack)
            for name in names or tests:
                tests[name](system)
                print(f"edge: {name} passed", flush=True)
        except BaseException:
            for log in sorted(Path(work).glob("*.log")):
                print(f"--- {log.name}\n{log.read_text()[-2000:]}", file=sys.stderr)
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
