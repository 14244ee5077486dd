"""Follows docs/guides/monitor.md. An outage reaches a person, and routine work does not."""

import contextlib
import itertools
import json
import re
import secrets
import shutil
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from applications import PROGRAMS, express_release, install_express
from machines import eventually
from playwright.sync_api import Page, sync_playwright
from scenarios.entry import start_haproxy
from visitors import Visitor
from world import GUIDE, World, domain, within

PAGE = GUIDE.with_name("monitor.md")
# After this silence, the guide lets the monitor raise its alarm.
GRACE_S = 300
# Each node sends a heartbeat within this time.
ROUND_S = 70
POSTS = """() => {
    window.results = [];
    const post = () => fetch("/charge", { method: "POST", body: "tea" }).then(({ status }) => status, String);
    window.timer = setInterval(() => results.length < 10_000 && results.push(post()), 200);
}"""


class Monitor(ThreadingHTTPServer):
    """Receives the heartbeats and Alertmanager's calls."""

    def __init__(self) -> None:
        super().__init__(("10.0.0.100", 0), Handler)
        self.secret = secrets.token_hex()
        self.url = f"http://10.0.0.100:{self.server_port}"
        self.beats, self.alerts = [], set()
        self.status, self.delay_s = 200, 0

    def await_beat(self) -> None:
        count = len(self.beats)
        eventually("a heartbeat arrives", lambda: len(self.beats) > count, GRACE_S)

    def await_silence(self) -> None:
        eventually("the heartbeats stop", lambda: time.monotonic() - self.beats[-1] > ROUND_S, 2 * ROUND_S)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert self.path == f"/{self.server.secret}"
        self.server.beats.append(time.monotonic())
        time.sleep(self.server.delay_s)
        self.respond(self.server.status)

    def do_POST(self) -> None:
        alerts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]
        self.server.alerts |= {alert["labels"]["alertname"] for alert in alerts if alert["status"] == "firing"}
        self.respond(200)

    def respond(self, status: int) -> None:
        with contextlib.suppress(OSError):
            self.send_response_only(status)
            self.end_headers()


@contextlib.contextmanager
def monitored(world: World) -> Iterator[Monitor]:
    computer = world.computer
    eventually("doctor finds no problem", lambda: computer.output("registryctl doctor >/dev/null && echo ok"), 180)
    with Monitor() as monitor:
        threading.Thread(target=monitor.serve_forever, daemon=True).start()
        [config] = re.findall(r"# /etc/prometheus/alertmanager.yml\n(.*?)```", PAGE.read_text(), re.DOTALL)
        arguments = "; ".join(re.findall(r"(?m)^echo 'ARGS=.*", PAGE.read_text()))
        (computer.root / "etc/prometheus/alertmanager.yml").write_text(config.replace("https://alerts.example.com", monitor.url))
        output = computer.run(f"""
            {arguments}
            registryctl prometheus /etc/prometheus --force
            systemctl restart prometheus prometheus-alertmanager
            registryctl hosts heartbeat {monitor.url}/{monitor.secret} --on all
        """)
        assert len(monitor.beats) >= len(world.hosts) and monitor.secret not in output, output
        try:
            yield monitor
        finally:
            monitor.shutdown()
            computer.run("systemctl stop prometheus prometheus-alertmanager; rm -r /var/lib/prometheus/*/*")
    computer.run("registryctl hosts heartbeat --remove --on all")


@contextlib.contextmanager
def browser(*flags: str) -> Iterator[Page]:
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=flags).new_page(ignore_https_errors=True)


def routine_work(world: World) -> None:
    computer, hosts = world.computer, world.hosts
    install_express(world, hosts, "till")
    express_release(hosts, "till", "v2")
    for host in hosts:
        shutil.copy(PROGRAMS / "echo.py", host.root / "srv")
    computer.run("""
        registryctl install echo --on all --internal --meta protocol=grpc --health-check tcp -- python3 /srv/echo.py
        registryctl install caller --on all --uses echo --port none -- python3 /srv/echo.py call
    """)
    Visitor(world, "till").await_version("v1")
    start_haproxy(computer)
    with monitored(world) as monitor, browser(f"--host-resolver-rules=MAP {domain('till')} {computer.address}") as page:
        page.goto(f"https://{domain('till')}/")
        page.evaluate(POSTS)
        computer.run("registryctl deploy till v2")
        for host in hosts:
            computer.run(f"registryctl hosts drain {host.name}")
            host.shut_down("reboot")
            if host is hosts[0]:
                # This is longer than the rules for a balancer, a node and a copy wait.
                time.sleep(180)
            host.boot()
            computer.run(f"registryctl hosts resume {host.name}")
        statuses = page.evaluate("() => (clearInterval(timer), Promise.all(results))")
        monitor.await_beat()
    calls = re.findall(r"call (succeeded|failed.*)", "\n".join(host.journal("caller") for host in hosts))
    silence = max(later - earlier for earlier, later in itertools.pairwise(monitor.beats))
    print(f"{len(statuses)} POSTs, {len(calls)} gRPC calls, and at most {silence:.0f} s between two heartbeats")
    computer.run("systemctl stop haproxy; registryctl uninstall caller --on all; registryctl service set echo --internal=false")
    for name in ("echo", "till"):
        world.remove(name, hosts)
    assert (set(statuses), set(calls), monitor.alerts) == ({200}, {"succeeded"}, set()), (set(statuses), set(calls), monitor.alerts)
    assert silence < GRACE_S


def url_fails(world: World) -> None:
    first = world.hosts[0]
    with monitored(world) as monitor:
        for status, delay_s, cause in ((500, 0, "500"), (200, 60, "10")):
            monitor.status, monitor.delay_s = status, delay_s
            first.run("systemctl start flux-heartbeat")
            report = first.run("registryctl doctor")
            assert re.search(f"WARNING.*heartbeat.*{cause}", report), report
            assert Visitor(world, "web").sample("version") == {"v1"}
            assert monitor.secret not in report + first.run("journalctl; systemctl status 'flux-*' || true")
        monitor.delay_s = 0
        first.run("systemctl start flux-heartbeat; systemctl start flux-heartbeat")
        assert "heartbeat" not in first.run("registryctl doctor")


def service_down(world: World) -> None:
    with monitored(world) as monitor:
        for host in world.hosts:
            host.run("mv /srv/web /srv/away; pkill -KILL -u flux-run-web python")
        within(180, "Alertmanager reports the service", lambda: monitor.alerts & {"RouteHasNoInstance", "ServiceHasNoHealthyInstance"})
        monitor.await_silence()
        for host in world.hosts:
            host.run("mv /srv/away /srv/web")
        monitor.await_beat()


def hosts_down(world: World) -> None:
    computer, (first, second, dead) = world.computer, world.hosts
    with monitored(world) as monitor:
        with browser() as page:
            page.goto(f"https://{first.address}:8081/ui/")
            page.get_by_label("Token").fill(first.run("cat /etc/flux/registry/root.token"))
            page.keyboard.press("Enter")
            page.get_by_role("link", name="web", exact=True).first.wait_for()
            since = time.monotonic()
            dead.lose_power()
            within(30, "`hosts` shows the dead host", lambda: re.search(rf"(?m)^{dead.name} .* down", first.output("registryctl hosts")), since)
            within(30, "the page shows it", page.get_by_text(f"The host {dead.name} is down").is_visible, since)
        reports = [computer.run("registryctl doctor", (1,))]
        within(180, "Alertmanager reports the host", lambda: "HostDown" in monitor.alerts, since)
        monitor.await_silence()
        reports.append(computer.run("registryctl doctor", (1,)))
        print(*reports, sep="\n\n")

        # The drain lets the heartbeats continue, so that they can report the next fault.
        computer.run(f"registryctl hosts drain {dead.name}")
        monitor.await_beat()
        for host in (first, second):
            host.lose_power()
        monitor.await_silence()
        for host in world.hosts:
            world.site.set_link(host.address, "up")
            host.boot()
        monitor.await_beat()
        computer.run(f"registryctl hosts resume {dead.name}")
    assert [len(re.findall("(?m)^PROBLEM", report)) for report in reports] == [1, 1]
