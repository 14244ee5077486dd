"""Runs Vault, OpenTofu, Traefik, consul-template and Consul's commands on the key store, across a change of leader."""

import hashlib
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import DEADLINE_S, LOOPBACK, Cluster, Process, wait_until
from testkit import free_port, request

Start = Callable[..., Process]


@pytest.fixture
def url(cluster: Cluster) -> str:
    """These clients know one address, so they get a node that outlives the leader."""
    return cluster.followers()[0].consul


def put(url: str, key: str, value: str) -> None:
    wait_until(f"{key} is stored", lambda: request("PUT", f"{url}/v1/kv/{key}", value).json())


def start_vault(name: str, url: str, start: Start, work: Path) -> tuple[Process, str]:
    address, peer = (f"{LOOPBACK}:{free_port()}" for _ in range(2))
    config = {
        "storage": {"consul": {"address": url, "path": "vault/"}},
        "listener": {"tcp": {"address": address, "cluster_address": peer, "tls_disable": True}},
        "api_addr": f"http://{address}",
        "cluster_addr": f"https://{peer}",
        "disable_mlock": True,
    }
    (work / f"{name}.json").write_text(json.dumps(config))
    process = start(name, ["vault", "server", f"-config={work / name}.json"])
    wait_until(f"{name} responds", lambda: request("GET", f"http://{address}/v1/sys/init").json())
    return process, f"http://{address}/v1"


def test_vault_keeps_its_secrets_through_a_failover(url: str, cluster: Cluster, start: Start, work: Path) -> None:
    (process, first), (standby, second) = (start_vault(f"vault-{number}", url, start, work) for number in (1, 2))
    keys = request("PUT", f"{first}/sys/init", {"secret_shares": 1, "secret_threshold": 1}, timeout=DEADLINE_S).json()
    token = {"X-Vault-Token": keys["root_token"]}

    def await_health(vault: str, status: int) -> None:
        wait_until(f"{vault} has status {status}", lambda: request("GET", f"{vault}/sys/health").status == status)

    # A standby reports 429.
    for vault, status in ((first, 200), (second, 429)):
        request("PUT", f"{vault}/sys/unseal", {"key": keys["keys"][0]}).json()
        await_health(vault, status)
    assert request("POST", f"{first}/sys/mounts/secret", {"type": "kv"}, token).status == 204
    secrets = {"large": {"text": "x" * 300_000}, "shop/db": {"password": "one"}}
    for name, data in secrets.items():
        assert request("PUT", f"{first}/secret/{name}", data, token).status == 204

    cluster.change_leader()
    await_health(first, 200)
    process.terminate()
    await_health(second, 200)
    assert {name: request("GET", f"{second}/secret/{name}", None, token).json()["data"] for name in secrets} == secrets
    assert request("DELETE", f"{second}/secret/large", None, token).status == 204
    assert request("GET", f"{second}/secret/?list=true", None, token).json()["data"]["keys"] == ["shop/"]
    standby.terminate()


def test_opentofu_saves_and_reads_a_large_state(url: str, cluster: Cluster, work: Path) -> None:
    """The state has the input twice. `terraform_data` is built in, so OpenTofu downloads no provider."""
    module = {
        "terraform": {"backend": {"consul": {"address": url.removeprefix("http://"), "path": "tofu/shop"}}},
        "resource": {"terraform_data": {"blob": {"input": '${file("../tofu-input")}'}}},
        "output": {"digest": {"value": "${sha256(terraform_data.blob.output)}"}},
    }

    def tofu(checkout: str, *words: str) -> bytes:
        argv = ["tofu", f"-chdir={work / checkout}", *words]
        return subprocess.run(argv, stdout=subprocess.PIPE, timeout=3 * DEADLINE_S, check=True).stdout

    for checkout in ("tofu-writer", "tofu-reader"):
        (work / checkout).mkdir()
        (work / checkout / "main.tf.json").write_text(json.dumps(module))
        tofu(checkout, "init", "-input=false")
    # The first state is above the limit of a value, and the second also above that of a request.
    for size, parts in ((290_000, 2), (700_000, 3)):
        text = "x" * size
        (work / "tofu-input").write_text(text)
        tofu("tofu-writer", "apply", "-auto-approve", "-input=false")
        assert len(request("GET", f"{url}/v1/kv/tofu/shop/tfstate.?keys").json()) == parts
        assert tofu("tofu-reader", "output", "-raw", "digest").decode() == hashlib.sha256(text.encode()).hexdigest()
    cluster.change_leader()
    assert len(tofu("tofu-reader", "state", "pull")) > 1_400_000
    # It exits with 2 if a change is pending.
    tofu("tofu-reader", "plan", "-detailed-exitcode", "-input=false")


def test_traefik_follows_its_keys(url: str, cluster: Cluster, start: Start) -> None:
    address = f"{LOOPBACK}:{free_port()}"

    def serves(*paths: str) -> None:
        def served() -> tuple[str, ...]:
            return tuple(path for path in "ab" if request("GET", f"http://{address}/{path}").status == 200)

        wait_until(f"Traefik serves {paths}", lambda: served() == paths)

    def add_router(name: str) -> None:
        put(url, f"traefik/http/routers/{name}/rule", f"Path(`/{name}`)")
        put(url, f"traefik/http/routers/{name}/service", "ping@internal")

    add_router("a")
    flags = [f"--entrypoints.web.address={address}", "--ping.manualrouting", "--global.checknewversion=false"]
    process = start("traefik", ["traefik", *flags, f"--providers.consul.endpoints={url.removeprefix('http://')}"])
    serves("a")
    cluster.change_leader()
    add_router("b")
    serves("a", "b")
    assert request("DELETE", f"{url}/v1/kv/traefik/http/routers/a/?recurse").json()
    serves("b")
    process.kill()


def test_consul_template_renders_each_change(url: str, cluster: Cluster, start: Start, work: Path) -> None:
    source, target = work / "template", work / "rendered"
    source.write_text('{{key "app/a"}} {{keyOrDefault "app/b" "none"}} {{range ls "app"}}{{.Key}}{{end}}')

    def renders(text: str) -> None:
        # A blocking query that nothing wakes returns after 55 s.
        wait_until(f"the file has {text}", lambda: target.read_text() == text, 40)

    put(url, "app/a", "1")
    process = start("consul-template", ["consul-template", f"-consul-addr={url}", f"-template={source}:{target}"])
    renders("1 none a")
    put(url, "app/b", "2")
    renders("1 2 ab")
    cluster.change_leader()
    put(url, "app/a", "3")
    renders("3 2 ab")
    assert request("DELETE", f"{url}/v1/kv/app/b").json()
    renders("3 none a")
    process.kill()


@pytest.mark.parametrize("limit", [1, 2])
def test_consul_lock_limits_its_holders(limit: int, url: str, cluster: Cluster, start: Start, work: Path) -> None:
    """With a limit above 1, the command uses a semaphore."""
    log, gate = work / f"holders-{limit}", work / f"gate-{limit}"
    script = f"echo 1 >>{log}; timeout 200 sh -c 'until [ -e {gate} ]; do sleep 0.1; done'; echo -1 >>{log}"
    argv = ["consul", "lock", f"-http-addr={url}", f"-n={limit}", "-child-exit-code", f"job-{limit}", script]
    processes = [start(f"lock-{limit}-{number}", argv) for number in range(3)]

    def sessions() -> int:
        return sum(f"'job-{limit}'" in one["Name"] for one in request("GET", f"{url}/v1/session/list").json())

    wait_until("all hold the lock or wait", lambda: sessions() == 3 and len(log.read_text().split()) >= limit)
    cluster.change_leader()
    gate.touch()
    assert [process.popen.wait(DEADLINE_S) for process in processes] == [0, 0, 0]
    steps = [int(step) for step in log.read_text().split()]
    assert (len(steps), max(sum(steps[:end]) for end in range(6))) == (6, limit)


def test_exports_pass_between_consul_and_registryctl(url: str, cluster: Cluster) -> None:
    def run(*argv: str, given: bytes = b"") -> bytes:
        env = os.environ | {"CONSUL_HTTP_ADDR": url, "REGISTRY_ENDPOINTS": cluster.nodes[0].rest}
        return subprocess.run(argv, input=given, env=env, stdout=subprocess.PIPE, timeout=DEADLINE_S, check=True).stdout

    consul, native = ("consul", "kv"), (os.environ["CLUSTER"], "registryctl", "kv")
    run(*consul, "put", f"-flags={2**64 - 1}", "moved/binary", "-", given=bytes(range(256)))
    run(*consul, "put", "moved/folder/")
    original = run(*consul, "export", "moved/")
    for source, target in ((consul, native), (native, consul)):
        exported = run(*source, "export", "moved/")
        run(*consul, "delete", "-recurse", "moved/")
        run(*target, "import", "-", given=exported)
        assert run(*consul, "export", "moved/") == original
