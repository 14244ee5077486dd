"""The balancer between curl, h2load, gRPC in Python and a browser: each as it comes, over plain text and over TLS.

    interop.py PATH/TO/cluster WORK_DIRECTORY

WORK_DIRECTORY has the stubs of calls.proto, and key.pem and cert.pem for localhost. Run by run.sh. Waits for
conditions with deadlines; the last line says how many checks were made.
"""

import asyncio
import html
import http.server
import json
import os
import pathlib
import queue
import re
import signal
import subprocess
import sys
import threading
import urllib.parse
from concurrent import futures

import calls_pb2 as pb
import calls_pb2_grpc as stubs
import grpc
import testkit
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from websockets.asyncio.server import serve
from websockets.datastructures import Headers
from websockets.exceptions import ConnectionClosed
from websockets.http11 import Response

HERE = pathlib.Path(__file__).parent
PATIENCE_S = 30
CALL_S = 10
LARGE = bytes(i * 31 & 255 for i in range(3 << 20))
checks = 0


def check(holds, *what):
    global checks
    checks += 1
    assert holds, what


def until(what, condition):
    check(testkit.wait_until(what, condition, PATIENCE_S))


def request(url, method="GET", body=None):
    """Status and body; refusals are answers too."""
    answer = testkit.request(method, url, body, timeout=CALL_S)
    return answer.status, answer.text


class Calls(stubs.CallsServicer):
    """A server of calls.proto that counts who left it."""

    def __init__(self, name):
        self.name, self.left = name, queue.Queue()
        self.server = grpc.server(
            futures.ThreadPoolExecutor(16), options=[("grpc.max_receive_message_length", 8 << 20)])
        stubs.add_CallsServicer_to_server(self, self.server)
        self.health = health.HealthServicer()
        self.health.set("", health_pb2.HealthCheckResponse.SERVING)
        health_pb2_grpc.add_HealthServicer_to_server(self.health, self.server)
        self.port = self.server.add_insecure_port("127.0.0.1:0")
        self.server.start()

    def Say(self, words, context):
        heard = {key: value for key, value in context.invocation_metadata()}
        context.send_initial_metadata([("heard-text", heard.get("text", "")), ("heard-bin", heard.get("raw-bin", b""))])
        context.set_trailing_metadata([("after", "all"), ("after-bin", b"\0\xff")])
        return pb.Words(said=words.said, by=self.name)

    def Count(self, to, context):
        for n in range(to.n):
            yield pb.Number(n=n)

    def Sum(self, numbers, context):
        return pb.Number(n=sum(number.n for number in numbers))

    def Talk(self, words, context):
        for word in words:
            yield pb.Words(said=word.said[::-1], by=self.name)

    def Fail(self, words, context):
        context.set_trailing_metadata([("why", "because")])
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not like this: grüße, 100 %")

    def Wait(self, words, context):
        gone = threading.Event()
        context.add_callback(gone.set)
        gone.wait(PATIENCE_S)
        self.left.put(words.said)
        return words


def every_kind_of_call(channel, servers):
    calls = stubs.CallsStub(channel)
    answer, call = calls.Say.with_call(
        pb.Words(said=b"hello"), metadata=[("text", "as it is"), ("raw-bin", b"\1\xfe")], timeout=CALL_S)
    check(answer.said == b"hello", answer)
    first, last = dict(call.initial_metadata()), dict(call.trailing_metadata())
    check(first["heard-text"] == "as it is" and first["heard-bin"] == b"\1\xfe", first)
    check(last["after"] == "all" and last["after-bin"] == b"\0\xff", last)
    check(calls.Say(pb.Words(said=LARGE), timeout=CALL_S).said == LARGE, "large")
    check([n.n for n in calls.Count(pb.Number(n=2000), timeout=CALL_S)] == list(range(2000)), "count")
    check(calls.Sum((pb.Number(n=n) for n in range(2000)), timeout=CALL_S).n == 1999000, "sum")

    # Each word is said when the one before it has been answered: nothing waits for the end of anything.
    turns = queue.Queue()
    talk = calls.Talk(iter(turns.get, None), timeout=CALL_S)
    for n in range(20):
        turns.put(pb.Words(said=b"%d!" % n))
        check(next(talk).said == b"!%s" % str(n).encode()[::-1], n)
    turns.put(None)
    check(next(talk, None) is None, "talk goes on")

    try:
        calls.Fail(pb.Words(), timeout=CALL_S)
        check(False, "did not fail")
    except grpc.RpcError as error:
        check(error.code() == grpc.StatusCode.FAILED_PRECONDITION, error)
        check(error.details() == "not like this: grüße, 100 %", error)
        check(dict(error.trailing_metadata())["why"] == "because", error)

    # Who has waited long enough, and who no longer wants to know: the server hears of both.
    try:
        calls.Wait(pb.Words(said=b"late"), timeout=0.5)
        check(False, "was not late")
    except grpc.RpcError as error:
        check(error.code() == grpc.StatusCode.DEADLINE_EXCEEDED, error)
    given_up = calls.Wait.future(pb.Words(said=b"given up"), timeout=PATIENCE_S)
    check(calls.Say(pb.Words(said=b"meanwhile"), timeout=CALL_S).said == b"meanwhile")
    given_up.cancel()
    gone = lambda: {said for server in servers for said in list(server.left.queue)}
    until("the servers hear that both left", lambda: {b"late", b"given up"} <= gone())
    for server in servers:
        server.left.queue.clear()


def a_rolling_restart(channel, registry, servers):
    """Calls go on while each server in turn drains, stops and is replaced; none fails."""
    calls, failed, answered, over = stubs.CallsStub(channel), [], [], threading.Event()

    def load():
        while not over.is_set():
            try:
                answered.append(calls.Say(pb.Words(said=b"x"), timeout=CALL_S).by)
            except grpc.RpcError as error:
                failed.append((error.code(), error.details()))

    callers = [threading.Thread(target=load, daemon=True) for _ in range(4)]
    for caller in callers:
        caller.start()
    try:
        for old in list(servers):
            new = Calls(old.name + "'")
            register_calls(registry, new)
            servers.append(new)
            until(f"{new.name} is called", lambda: new.name in answered)
            where = f"{registry}/v1/instances/{urllib.parse.quote(old.name)}"
            status, said = request(f"{where}/status", "PUT", {"status": "DRAINING", "why": "restart"})
            check(status == 200, status, said)
            until(f"{old.name} is called no more", lambda: len(answered) > 50 and old.name not in answered[-50:])
            old.server.stop(CALL_S).wait()
            status, said = request(where, "DELETE")
            check(status == 200, status, said)
            servers.remove(old)
            so_far = len(answered)
            until(f"calls go on without {old.name}", lambda: len(answered) > so_far + 100)
    finally:
        over.set()
        for caller in callers:
            caller.join()
    check(not failed, failed[:5])
    check(len(answered) > 200, len(answered))


def register(registry, name, body):
    status, said = request(f"{registry}/v1/instances/{urllib.parse.quote(name)}", "PUT", {"ttlMs": 600000, **body})
    check(status == 201, status, said)


def register_calls(registry, server):
    register(registry, server.name, {
        "service": "calls", "url": f"http://127.0.0.1:{server.port}", "metadata": {"protocol": "grpc"}})


class Echo(http.server.BaseHTTPRequestHandler):
    """Answers with the body it got, whose length it was told."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))) or b"nothing"
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_POST = do_GET

    def log_message(self, *_):
        pass


class Broken(Echo):
    """Passes its probes, and hangs up on whoever asks for something else."""

    def do_GET(self):
        if self.path == "/health":
            super().do_GET()
        else:
            self.close_connection = True


def port_of(handler):
    """The port of a server whose requests `handler` takes."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


class Pages:
    """Serves page.html, echoes at /echo, and keeps what the page says became of it."""

    def __init__(self):
        self.port, self.verdicts, self.closed = testkit.free_port(), queue.Queue(), queue.Queue()
        ready = threading.Event()
        threading.Thread(target=lambda: asyncio.run(self.run(ready)), daemon=True).start()
        assert ready.wait(PATIENCE_S)

    async def run(self, ready):
        async with serve(self.echo, "127.0.0.1", self.port, process_request=self.answer, subprotocols=["interop"],
                         max_size=8 << 20):
            ready.set()
            await asyncio.Future()

    async def echo(self, socket):
        try:
            async for message in socket:
                await socket.send(message)
        except ConnectionClosed:
            pass  # any code but the usual two is one
        finally:
            self.closed.put((socket.close_code, socket.close_reason))

    def answer(self, connection, heard):
        url = urllib.parse.urlparse(heard.path)
        if url.path == "/echo":
            return None
        if url.path == "/verdict":
            self.verdicts.put(json.loads(urllib.parse.unquote(url.query)))
        body = (HERE / "page.html").read_bytes() if url.path == "/page" else b"ok"
        fields = Headers({"Content-Type": "text/html", "Content-Length": str(len(body))})
        return Response(200, "OK", fields, body)


def chromium(profile, *more):
    return ["chromium", "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
            "--disable-background-networking", "--ignore-certificate-errors", f"--user-data-dir={profile}", *more]


def overview(admin):
    return json.loads(request(f"{admin}/v1/overview")[1])


def stands(admin, name):
    """The state of an endpoint; None as long as it is not known."""
    return {endpoint["id"]: endpoint["state"] for endpoint in overview(admin)["endpoints"]}.get(name)


def the_page_for_people(admin, profile):
    """What its script makes of the admin API: how fresh the catalog is, traffic and ejections so far, every endpoint with its
    state, and every route, asked or not. Nothing of that but the first may change meanwhile. The page is open for five seconds
    of its own time, and has to go on asking."""
    shown = subprocess.run(chromium(profile, "--virtual-time-budget=5000", "--dump-dom", f"{admin}/"),
                           capture_output=True, text=True, timeout=2 * PATIENCE_S)
    page, said = html.unescape(shown.stdout), overview(admin)

    def part(pattern):
        found = re.search(pattern, page, re.S)
        check(found, pattern, page[-3000:], shown.stderr[-3000:])
        return found[1]

    part(r">(last registry contact [\d.]+ s ago)<")
    requests, ejections = part(r'id="rate-sub">([\d,]+) since start<'), part(r'id="ejections">(\d+)<')
    check(requests == f"{said['traffic']['requests']:,}", requests, said["traffic"])
    check(ejections == str(said["ejections"]), ejections, said["ejections"])
    endpoints = re.findall(r'<td class="id"><span>(.*?)</span>.*?<span class="pill.*?">(.*?)</span>',
                           part('<tbody id="rows">(.*?)</tbody>'), re.S)
    check(endpoints == [(e["id"], e["state"]) for e in said["endpoints"]], endpoints, said["endpoints"])
    routes = re.findall(r'<td class="id"><span>(.*?)</span>', part('<tbody id="route-rows">(.*?)</tbody>'))
    check("canary" in routes and sorted(routes) == list(said["traffic"]["by_route"]), routes, said["traffic"])
    check(routes == [route["name"] for route in said["routes"] if route["name"] in routes], routes, said["routes"])
    # A line from point to point: each is a rate between two answers.
    part(r'id="all" d="(M[^L"]+L[^"]+)"')


def an_ejection_and_a_death(registry, plain, admin, victim):
    """One endpoint fails requests, which others answer, until it is ejected; another one ends without a word."""
    register(registry, "broken", {"service": "hello", "url": f"http://127.0.0.1:{port_of(Broken)}"})
    until("it is ejected", lambda: request(f"http://{plain}/")[0] == 200 and stands(admin, "broken") == "ejected")
    victim.server.stop(None).wait()
    until("it is down", lambda: stands(admin, victim.name) == "down")


def a_websocket_of_a_browser(pages, url, profile):
    browser = subprocess.Popen(
        chromium(profile, f"{url}/page"),
        stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, start_new_session=True)
    try:
        seen = pages.verdicts.get(timeout=2 * PATIENCE_S)
    except queue.Empty:
        seen = None
    finally:
        # With all of its own processes.
        os.killpg(browser.pid, signal.SIGKILL)
        said = browser.communicate()[1]
    check(seen is not None, "no word from the browser", said[-3000:])
    check(seen == ["open interop", "text grüße", "binary true", "close 4001 enough true"], seen)
    check(pages.closed.get(timeout=PATIENCE_S) == (4001, "enough"))


def curl(url, *options):
    """The answer's body, status and version."""
    told = subprocess.run(
        ["curl", "-sS", "--max-time", str(CALL_S), "-w", " %{http_code} %{http_version}", *options, url],
        capture_output=True, text=True)
    check(told.returncode == 0, told.stderr)
    return told.stdout.rsplit(" ", 2)


def every_version_by_curl(plain, tls):
    for url, options, version in [
        (plain, ["--http1.0"], "1"), (plain, ["--http1.1"], "1.1"), (plain, ["--http2-prior-knowledge"], "2"),
        # Asks to change to HTTP/2 midway, and is answered in the version it began with.
        (plain, ["--http2"], "1.1"), (tls, ["--insecure"], "2"), (tls, ["--insecure", "--http1.1"], "1.1"),
    ]:
        large = "x" * 100_000
        for more, body in [
            ([], "nothing"), (["-d", "some body"], "some body"), (["-H", "Expect: 100-continue", "-d", large], large),
        ]:
            check(curl(f"{url}/curl", *options, *more) == [body, "200", version], options, more[:1])
        head, *rest = curl(f"{url}/curl", *options, "-I")
        check("content-length: 7" in head.lower() and rest == ["200", version], head, rest)


def h2load(url):
    """Every request of a load over HTTP/2 is answered, and well."""
    told = subprocess.run(["h2load", "-n", "5000", "-c", "8", "-m", "16", f"{url}/"],
                          capture_output=True, text=True, timeout=60).stdout
    check("5000 succeeded, 0 failed, 0 errored, 0 timeout" in told, told)
    check(re.search(r"status codes: 5000 2xx", told), told)


def config(work, registry, plain, tls, admin):
    file = work / "balancer.yaml"
    file.write_text(json.dumps({
        "serviceRegistryURL": registry, "admin": f"127.0.0.1:{admin}", "stateDir": str(work / "state"),
        # Whoever is ejected stays so until everybody has looked.
        "outlierDetection": {"baseEjection": "10m"},
        "listeners": [
            {"address": f"127.0.0.1:{plain}"},
            {"address": f"127.0.0.1:{tls}", "tls": {"certificates": [{"cert": str(work / "cert.pem"), "key": str(work / "key.pem")}]}},
        ],
        "routes": [
            {"match": {"path": "/interop.Calls"}, "service": "calls"},
            {"match": {"path": [{"exact": "/page"}, {"exact": "/echo"}, {"exact": "/verdict"}]}, "service": "pages"},
            {"match": {"path": "/curl"}, "service": "echo"},
            # Nobody asks it.
            {"name": "canary", "match": {"path": "/canary"}, "service": "hello"},
            {"service": "hello"},
        ],
    }))
    return file


def main(cluster, work):
    work = pathlib.Path(work)
    system = testkit.LocalCluster(cluster, work / "system")
    system.run("up", "--detach", "--free-ports", "--nodes", "1", "--backends", "2")
    try:
        registry = system.status()["nodes"][0]["rest"]
        plain, tls, admin = testkit.free_port(), testkit.free_port(), testkit.free_port()
        with open(work / "balancer.log", "w") as log:
            balancer = subprocess.Popen([cluster, "balancer", "--config", config(work, registry, plain, tls, admin)], stdout=log, stderr=log)
        try:
            meet(registry, f"localhost:{plain}", f"localhost:{tls}", f"http://127.0.0.1:{admin}", work)
        except BaseException:
            print((work / "balancer.log").read_text()[-4000:], file=sys.stderr)
            raise
        finally:
            balancer.terminate()
            check(balancer.wait(PATIENCE_S) == 0, "the balancer's end")
    finally:
        system.run("down")


def meet(registry, plain, tls, admin, work):
    servers, pages = [Calls("one"), Calls("two")], Pages()
    for server in servers:
        register_calls(registry, server)
    register(registry, "pages", {"service": "pages", "url": f"http://127.0.0.1:{pages.port}"})
    register(registry, "echo", {"service": "echo", "url": f"http://127.0.0.1:{port_of(Echo)}"})
    answers = lambda path: lambda: request(f"http://{plain}{path}")[0] == 200
    until("the balancer listens", lambda: subprocess.run(["curl", "-s", f"{admin}/readyz"], capture_output=True).returncode == 0)
    until("the sample backends answer", answers("/"))
    until("the pages answer", answers("/page"))
    until("the echo answers", answers("/curl"))
    every_version_by_curl(f"http://{plain}", f"https://{tls}")
    for url in f"http://{plain}", f"https://{tls}":
        h2load(url)
    secure = grpc.ssl_channel_credentials((work / "cert.pem").read_bytes())
    options = [("grpc.max_receive_message_length", 8 << 20)]
    for channel in grpc.insecure_channel(plain, options), grpc.secure_channel(tls, secure, options):
        with channel:
            until("gRPC is answered", lambda: says(channel))
            every_kind_of_call(channel, servers)
            a_rolling_restart(channel, registry, servers)
    for url in f"http://{plain}", f"https://{tls}":
        a_websocket_of_a_browser(pages, url, work / "profile")
    the_page_for_people(admin, work / "profile")
    an_ejection_and_a_death(registry, plain, admin, servers[0])
    the_page_for_people(admin, work / "profile")
    print(f"interop: {checks} checks of curl, h2load, gRPC and a browser")


def says(channel):
    try:
        return stubs.CallsStub(channel).Say(pb.Words(said=b"?"), timeout=CALL_S).said == b"?"
    except grpc.RpcError:
        return False


if __name__ == "__main__":
    main(*sys.argv[1:])
