"""Runs the four examples side by side on three hosts from `init` and `join`. Each example is a service of its own.

Usage: examples.py PATH/TO/cluster WORK_DIRECTORY

run.sh compiles the examples into WORK_DIRECTORY, and runs this script in the directory of their sources.
"""

import json
import os
import random
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from testkit import Response, free_port, request, wait_until

CLUSTER = sys.argv[1]
WORK = Path(sys.argv[2])
COMMANDS = {
    "go": [str(WORK / "service")],
    "python": [sys.executable, "service.py"],
    "node": ["node", "service.mjs"],
    "java": ["java", "-cp", str(WORK), "Service"],
}
# Addresses of its own keep the cluster's fixed ports apart from those of other tests.
NETWORK = f"127.{random.randrange(20, 220)}.{random.randrange(1, 250)}"
HOSTS = [f"{NETWORK}.{number}" for number in (1, 2, 3)]
ETC = WORK / HOSTS[0] / "etc/flux"
DATA = "var/lib/flux-registry/data"
HTTP_PORT = free_port()
TIMEOUT_S = 60

processes: dict[str, subprocess.Popen[bytes]] = {}
callers = ThreadPoolExecutor(len(COMMANDS))


def wait(description: str, condition: Callable[[], Any]) -> Any:
    return wait_until(description, condition, TIMEOUT_S, (OSError, AssertionError))


def spawn(name: str, argv: list[str], env: dict[str, str]) -> None:
    inherited = {key: os.environ[key] for key in ("PATH", "JAVA_TOOL_OPTIONS") if key in os.environ}
    with (WORK / f"{name}.log").open("w") as log:
        processes[name] = subprocess.Popen(argv, env=inherited | env, stdout=log, stderr=log)


def kill(*names: str) -> None:
    for name in names:
        processes[name].kill()
        processes[name].wait()


def ctl(*arguments: str, host: str = HOSTS[0]) -> Any:
    argv = [CLUSTER, "registryctl", "--root", str(WORK / host), "--timeout", "30s", "-o", "json", *arguments]
    result = subprocess.run(argv, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def api(method: str, path: str, body: object = None) -> Any:
    """Calls the first node with the root token, until the call succeeds."""
    token = (ETC / "registry/root.token").read_text().split()[-1]
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    call = urllib.request.Request(f"https://{HOSTS[0]}:8081/v1/{path}", data, headers, method=method)
    tls = ssl.create_default_context(cafile=ETC / "ca.pem")
    with wait(f"{method} {path} succeeds", lambda: urllib.request.urlopen(call, timeout=40, context=tls)) as response:
        return json.load(response)


def start_nodes(*hosts: str) -> None:
    for host in hosts:
        config = WORK / host / "etc/flux/registry-node.yaml"
        spawn(host, [CLUSTER, "node", "--config", str(config), "--participant-lost-ms", "5000"], {})


def install() -> None:
    command = ["init"]
    for host in HOSTS:
        (WORK / host).mkdir()
        result = ctl(*command, "--address", host, "--http-port", str(HTTP_PORT), host=host)
        start_nodes(host)
        wait("the cluster lists its hosts", lambda: ctl("hosts")["hosts"])
        if command == ["init"]:
            command = ["join", result["invitation"]]
    wait("all nodes vote", lambda: [host["node_state"] for host in ctl("hosts")["hosts"]] == ["voter"] * 3)
    ctl("hosts", "refresh")
    spawn("balancer", [CLUSTER, "balancer", "--config", str(ETC / "balancer.yaml")], {})
    ctl("tls", "init", "--dir", str(WORK / "other-ca"))


class Pay(BaseHTTPRequestHandler):
    """An internal service that holds the request for /LANGUAGE/ until the test releases it."""

    def do_GET(self) -> None:
        if example := examples.get(self.path.strip("/")):
            example.has_called.set()
            example.may_finish.wait(TIMEOUT_S)
        self.send_response(200)
        self.send_header("Content-Length", "4")
        self.end_headers()
        self.wfile.write(b"paid")

    def log_message(self, *_: Any) -> None:
        pass


class Example:
    def __init__(self, name: str) -> None:
        self.name = name
        self.host = HOSTS[0]
        self.port = free_port()
        self.token_file = WORK / f"{name}.token"
        self.ca_file = WORK / f"{name}.pem"
        self.has_called = threading.Event()
        self.may_finish = threading.Event()
        self.response: Future[Response] = Future()

    @property
    def url(self) -> str:
        return f"http://{self.host}:{self.port}"

    @property
    def path(self) -> str:
        return f"instances/{self.name}-{self.host}-{self.port}"

    def start(self, **variables: str) -> None:
        env = dict(re.findall(r"^(\w+)=(.*)", (ETC / "client.env").read_text(), re.MULTILINE))
        env["SERVICE_NAME"] = self.name
        env["PORT"] = str(self.port)
        env["REGISTRY_TOKEN_FILE"] = str(self.token_file)
        env["PAY_URL"] = f"{env['FLUX_INTERNAL_URL']}/pay/{self.name}"
        spawn(self.name, COMMANDS[self.name], env | variables)
        wait(f"{self.name} listens", self.is_listening)

    def create_token(self, name: str) -> str:
        return str(ctl("token", "create", f"{self.name}-{name}", "--grant", f"register:{self.name}")["token"])

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((self.host, self.port)) == 0

    def log(self) -> str:
        return (WORK / f"{self.name}.log").read_text()

    def prints(self, pattern: str, java: str = "", offset: int = 0) -> None:
        """Waits for a line after `offset`. The watch of the Java example has an output of its own."""
        wanted = java if java and self.name == "java" else pattern
        wait(f"{self.name} prints {wanted}", lambda: re.search(wanted, self.log()[offset:], re.MULTILINE))

    def get(self, path: str) -> Response:
        return request("GET", f"http://{HOSTS[0]}:{HTTP_PORT}{path}", None, {"Host": f"{self.name}.test"}, TIMEOUT_S)

    def is_served(self) -> None:
        self.prints(f"^registered {self.url}$")
        wait(f"the balancer serves {self.name}", lambda: self.get("/").text.startswith("hello from "))

    def register_version(self, version: str, path: str) -> None:
        peer = {"service": self.name, "version": version, "url": f"{self.url}/{path}", "ttlMs": 300_000}
        api("PUT", f"instances/{self.name}-{version}", peer)

    def terminate_with_open_request(self) -> None:
        self.has_called.clear()
        self.may_finish.clear()
        self.response = callers.submit(self.get, "/pay")
        assert self.has_called.wait(TIMEOUT_S), f"{self.name} has not called pay: {self.response.result()}"
        processes[self.name].terminate()

    def finishes_request(self) -> None:
        self.may_finish.set()
        assert self.response.result().text == "paid", f"{self.name}: {self.response.result()}"

    def keeps_running(self) -> None:
        """Watches the process for longer than one round of its drain takes."""
        try:
            code = processes[self.name].wait(2)
        except subprocess.TimeoutExpired:
            return
        raise AssertionError(f"{self.name} has exited too early, with {code}")

    def exits(self) -> None:
        code = processes[self.name].wait(TIMEOUT_S)
        assert code == 0, f"{self.name} has exited with {code}"
        assert "still open" not in self.log(), f"{self.name} has waited until the deadline"


examples = {name: Example(name) for name in COMMANDS}


def each(step: Callable[[Example], None]) -> None:
    """Runs the step for all examples at once."""
    with ThreadPoolExecutor(len(examples)) as pool:
        list(pool.map(step, examples.values()))
    print("ok: each example", step.__name__.replace("_", " "), flush=True)


def registers_with_the_files_of_init(example: Example) -> None:
    ctl("service", "set", example.name, "--route", f"{example.name}.test")
    example.token_file.write_text(example.create_token("first") + "\n")
    example.start()
    example.is_served()
    assert api("GET", example.path)["instance"]["metadata"] == {"flux-deadline": "30s"}
    assert request("GET", f"{example.url}/pay").text.startswith("cannot call pay"), "pay does not exist yet"


def replaces_a_lost_lease_with_a_rotated_token(example: Example) -> None:
    example.token_file.write_text(f"# Rotated.\n\n{example.create_token('second')}\n{example.token_file.read_text()}")
    ctl("token", "revoke", f"{example.name}-first")
    offset = len(example.log())
    api("DELETE", example.path)
    example.prints("^registered ", offset=offset)
    api("POST", f"{example.path}/wait")
    example.is_served()


def finishes_a_request_and_serves_on_for_a_lost_balancer(example: Example) -> None:
    example.is_served()
    example.terminate_with_open_request()
    wait(f"{example.name} drains", lambda: api("GET", example.path)["instance"]["status"] == "DRAINING")
    example.finishes_request()
    report = api("POST", f"{example.path}/drain")
    assert report["outcome"] == "CONFIRMED" and report["lost"], report
    example.keeps_running()
    assert example.is_listening()


def deregisters_once_its_drain_is_confirmed(example: Example) -> None:
    example.exits()
    example.prints("^drain: CONFIRMED$")
    assert "instances" not in api("GET", f"services/{example.name}")


def starts_and_stops_without_the_registry(example: Example) -> None:
    example.start()
    example.prints("registration failed")
    processes[example.name].terminate()
    example.exits()


def starts_with_other_variables(example: Example) -> None:
    """The example listens on every address, and must find out which one reaches the registry."""
    example.host = "127.0.0.1"
    shutil.copy(WORK / "other-ca/ca.pem", example.ca_file)
    example.start(
        ADDRESS="0.0.0.0",
        FLUX_HOST_ADDRESS="",
        REGISTRY_ENDPOINTS="",
        REGISTRY_URL=",".join(f"https://{host}:8081" for host in reversed(HOSTS)),
        REGISTRY_CA_FILE=str(example.ca_file),
        REGISTRY_TOKEN=example.token_file.read_text().splitlines()[2],
        REGISTRY_TOKEN_FILE="",
    )
    example.prints("registration failed")


def names_an_untrusted_certificate_and_reads_the_ca_again(example: Example) -> None:
    example.prints("failed: .*(certificate|PKIX)")
    example.ca_file.write_text(example.ca_file.read_text() + (ETC / "ca.pem").read_text())
    example.is_served()


def watches_past_a_frozen_node(example: Example) -> None:
    # Nothing listens at this URL, so a balancer that lags behind sends no later request to it.
    api("PUT", f"instances/{example.name}-peer", {"service": example.name, "url": f"http://{HOSTS[0]}:{free_port()}/peer"})
    example.prints("^(up|changed): .*/peer")
    offset = len(example.log())
    api("DELETE", f"instances/{example.name}-peer")
    example.prints("^up:(?!.*/peer)", '^changed: .*"DELETE"', offset)


def skips_a_version_until_it_is_promoted(example: Example) -> None:
    example.start(ADDRESS=example.host)
    example.is_served()
    # A deploy refuses instances without a version, so the example's own is taken out.
    api("PUT", f"{example.path}/status", {"status": "MAINTENANCE"})
    example.register_version("v1", "old")
    api("POST", f"services/{example.name}/deploys", {"version": "v2", "manual": True})
    example.register_version("v2", "new")
    example.register_version("v1", "moved")
    example.prints(r"^up: \S*/moved$", "^versions: v1$")
    api("POST", f"services/{example.name}/promote", {})
    example.prints(r"^up: \S*/new$", "^versions: v2$")


def finishes_a_request_without_the_registry(example: Example) -> None:
    example.terminate_with_open_request()
    wait(f"{example.name} fails its health check", lambda: request("GET", f"{example.url}/health").status == 503)
    example.prints("^drain: not confirmed$")
    wait(f"{example.name} stops listening", lambda: not example.is_listening())
    example.keeps_running()
    example.finishes_request()
    example.exits()


def roll_back_registry() -> None:
    """Restores the nodes' copies. The examples are frozen until the registry has passed their revision again."""
    for name in examples:
        processes[name].send_signal(signal.SIGSTOP)
    revision = int(api("GET", "services")["header"]["revision"])
    # The balancer would report the rollback, and the registry would then reset every watch.
    kill("balancer", *HOSTS)
    for host in HOSTS:
        shutil.rmtree(WORK / host / DATA)
        (WORK / host / "copy").rename(WORK / host / DATA)
    start_nodes(*HOSTS)
    for number in range(revision):
        api("PUT", "instances/filler", {"service": "filler", "url": f"http://{HOSTS[0]}:{HTTP_PORT}/{number}"})


def resets_its_watch_after_a_rollback(example: Example) -> None:
    offset = len(example.log())
    processes[example.name].send_signal(signal.SIGCONT)
    example.prints("^up:(?!.*/(new|moved))", '^changed: .*"reset"', offset)


def main() -> None:
    install()
    each(registers_with_the_files_of_init)
    pay = ThreadingHTTPServer(("127.0.0.1", 0), Pay)
    threading.Thread(target=pay.serve_forever, daemon=True).start()
    ctl("service", "set", "pay", "--internal")
    api("PUT", "instances/pay", {"service": "pay", "url": f"http://127.0.0.1:{pay.server_port}", "ttlMs": 600_000})
    wait("the balancer serves pay", lambda: request("GET", f"http://{HOSTS[0]}:7090/pay/").text == "paid")
    each(replaces_a_lost_lease_with_a_rotated_token)

    kill(*HOSTS)
    for host in HOSTS:
        shutil.copytree(WORK / host / DATA, WORK / host / "copy")
    each(finishes_a_request_without_the_registry)
    each(starts_and_stops_without_the_registry)
    each(starts_with_other_variables)
    start_nodes(*HOSTS)
    for example in examples.values():
        api("DELETE", example.path.replace(example.host, HOSTS[0]))
    each(names_an_untrusted_certificate_and_reads_the_ca_again)

    # The examples try this node first.
    processes[HOSTS[2]].send_signal(signal.SIGSTOP)
    each(watches_past_a_frozen_node)
    processes[HOSTS[2]].send_signal(signal.SIGCONT)

    # A participant that acknowledges nothing first holds every drain, and then counts as lost.
    api("PUT", "balancers/silent")
    each(finishes_a_request_and_serves_on_for_a_lost_balancer)
    api("DELETE", "balancers/silent")
    each(deregisters_once_its_drain_is_confirmed)
    each(skips_a_version_until_it_is_promoted)
    roll_back_registry()
    each(resets_its_watch_after_a_rollback)


if __name__ == "__main__":
    try:
        main()
    except BaseException:
        for file in sorted(WORK.glob("*.log")):
            print(f"==> {file.name}", *file.read_text().splitlines()[-15:], sep="\n", file=sys.stderr)
        raise
    finally:
        kill(*processes)
