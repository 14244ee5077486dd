"""Configures and starts the programs that follow a service, and reads the list that each one holds."""

import json
import os
import re
import socket
import subprocess
import sys
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass

import yaml
from harness import HERE, LOOPBACK, free_port, request

SHIPPED_PROMETHEUS_CONFIG = HERE / "../../../deploy/prometheus/prometheus.yml"
DNS_MANUAL = HERE / "../../../../docs/reference/dns.md"


@dataclass
class Watcher:
    name: str
    # Maps each instance's HOST:PORT to whether it may receive requests. Returns None if the lookup has failed.
    view: Callable[[], dict[str, bool] | None]
    # If false, the client cannot tell a draining instance from one that has gone.
    lists_draining: bool = False
    # Consul's lists have the instances in maintenance, but not those with the status DRAINING.
    reads_consul: bool = False
    # If false, the client has no list while its node cannot answer.
    caches: bool = True
    # Returns the instances that the client has just sent a successful request to.
    reach: Callable[[], set[str]] | None = None


def through(proxy):
    """Returns a `reach` function for a proxy's URL."""

    def reach():
        responses = [request("GET", proxy) for _ in range(10)]
        return {response.text.strip("# \n") for response in responses if response.status == 200}

    return reach


def documented_config(language, replacements, containing=""):
    """Returns the manual's configuration for a proxy, with the test's addresses in place of the examples."""
    [config] = [block for block in re.findall(rf"```{language}\n(.*?)```", DNS_MANUAL.read_text(), re.DOTALL) if containing in block]
    for old, new in replacements.items():
        assert old in config, f"the {language} block of docs/reference/dns.md no longer contains {old}"
        config = config.replace(old, new)
    return config


def nginx_config(http):
    """Returns the configuration of an nginx that stays in the foreground and writes only to its own directory."""
    temporary = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    return f"""
        daemon off;
        master_process off;
        user nobody nogroup;
        pid nginx.pid;
        error_log stderr;
        events {{}}
        http {{
            access_log off;
            {temporary}
            {http}
        }}
    """


def library_clients(node):
    """Returns the command lines of the programs that use a client library, up to the service's name."""
    python = [sys.executable, HERE / "python_clients.py"]
    return {
        "go": [os.environ["GO_CLIENT"], node.consul],
        "py-consul": [*python, "consul", node.consul],
        "py-eureka-client": [*python, "eureka", node.eureka],
    }


class Watchers:
    """Each method starts one program against `node`, and yields its watchers. All instances listen on `port`."""

    def __init__(self, start, work, node, service, port):
        self.start, self.work, self.node, self.service, self.port = start, work, node, service, port
        self.dns_name = f"{service}.service.consul"

    def start_all(self):
        programs = (self.prometheus, self.prometheus_consul, self.traefik, self.haproxy, self.nginx, self.dig, self.libraries)
        return [watcher for program in programs for watcher in program()]

    def _write(self, name, text):
        (self.work / name).write_text(text)
        return self.work / name

    def prometheus(self):
        # The other jobs would scrape the default ports, which belong to no server of this test.
        jobs = yaml.safe_load(SHIPPED_PROMETHEUS_CONFIG.read_text())["scrape_configs"]
        [shipped] = [job for job in jobs if "http_sd_configs" in job]
        source = shipped["http_sd_configs"][0]
        url = urllib.parse.urlsplit(source["url"])._replace(netloc=self.node.rest.removeprefix("http://"))
        shipped["http_sd_configs"] = [source | {"url": url.geturl(), "refresh_interval": "1s"}]
        eureka = {"eureka_sd_configs": [{"server": f"{self.node.eureka}/eureka", "refresh_interval": "1s"}]}
        jobs = {
            "http_sd": (shipped, {"__meta_flux_status": "up", "__meta_flux_health": "passing"}),
            "eureka_sd": (eureka, {"__meta_eureka_app_instance_status": "UP"}),
        }
        yield from self._prometheus("prometheus", "prometheus", jobs)

    def prometheus_consul(self):
        job = {"consul_sd_configs": [{"server": self.node.consul.removeprefix("http://"), "refresh_interval": "1s"}]}
        job["relabel_configs"] = [{"source_labels": ["__meta_consul_service"], "regex": self.service, "action": "keep"}]
        jobs = {"consul_sd": (job, {"__meta_consul_health": "passing"})}
        yield from self._prometheus("prometheus-consul", os.environ["PROMETHEUS_WITH_CONSUL"], jobs)

    def _prometheus(self, name, program, jobs):
        """`jobs` maps a name to the job, and to the labels that mark a usable instance."""
        scrape_configs = [job | {"job_name": key, "scrape_interval": "1s"} for key, (job, _) in jobs.items()]
        config = self._write(f"{name}.yml", yaml.safe_dump({"scrape_configs": scrape_configs}))
        address = f"{LOOPBACK}:{free_port()}"
        listen = [f"--web.listen-address={address}", f"--web.external-url=http://{address}"]
        self.start(name, [program, f"--config.file={config}", "--storage.tsdb.path=data", *listen])

        def watcher(job, usable):
            def targets():
                active = request("GET", f"http://{address}/api/v1/targets").json()["data"]["activeTargets"]
                return {t["discoveredLabels"]["__address__"]: t for t in active if t["scrapePool"] == job}

            return Watcher(
                f"Prometheus {job}",
                lambda: {key: usable.items() <= t["discoveredLabels"].items() for key, t in targets().items()},
                lists_draining=True,
                reads_consul=job == "consul_sd",
                reach=lambda: {key for key, target in targets().items() if target["health"] == "up"},
            )

        return [watcher(job, usable) for job, (_, usable) in jobs.items()]

    def traefik(self):
        proxy, api = f"{LOOPBACK}:{free_port()}", f"{LOOPBACK}:{free_port()}"
        catalog = {
            "endpoint": {"address": self.node.consul.removeprefix("http://")},
            "defaultRule": "Path(`/{{ .Name }}`)",
            # With this interval, only the blocking queries can deliver a change in time.
            "watch": True,
            "refreshInterval": "10m",
        }
        config = {
            "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
            "entryPoints": {"web": {"address": proxy}, "traefik": {"address": api}},
            "api": {"insecure": True, "dashboard": False},
            "providers": {"providersThrottleDuration": "100ms", "consulCatalog": catalog},
        }
        self.start("traefik", ["traefik", f"--configFile={self._write('traefik.yml', yaml.safe_dump(config))}"])

        def view():
            service = request("GET", f"http://{api}/api/http/services/{self.service}@consulcatalog").json()
            return {server["url"].removeprefix("http://"): True for server in service["loadBalancer"]["servers"]}

        yield Watcher("Traefik", view, reach=through(f"http://{proxy}/{self.service}"))

    def haproxy(self):
        proxy, stats = f"{LOOPBACK}:{free_port()}", free_port()
        replacements = {"127.0.0.1:8600": self.node.dns, "127.0.0.1:8000": proxy, "_web._tcp": f"_{self.service}._tcp"}
        config = f"global\n  stats socket {LOOPBACK}:{stats}\n  maxconn 100\n{documented_config('haproxy', replacements)}"
        self.start("haproxy", ["haproxy", "-db", "-f", self._write("haproxy.cfg", config)])

        def view():
            with socket.create_connection((LOOPBACK, stats), timeout=15) as connection:
                connection.sendall(b"show servers state web\n")
                _version, header, *rows = connection.makefile().read().strip().splitlines()
            servers = [dict(zip(header.split()[1:], row.split(), strict=True)) for row in rows]
            running = "2"
            return {f"{s['srv_addr']}:{s['srv_port']}": True for s in servers if s["srv_op_state"] == running}

        yield Watcher("HAProxy", view, reach=through(f"http://{proxy}"))

    def nginx(self):
        proxy = f"{LOOPBACK}:{free_port()}"
        replacements = {":9000;": f":{self.port};", "127.0.0.1:8600": self.node.dns, "127.0.0.1:8000": proxy}
        server = documented_config("nginx", replacements | {"web.service.consul": self.dns_name}, containing="set $web")
        config = nginx_config(f"proxy_next_upstream http_404; add_header Tried $upstream_addr always; {server}")
        self.start("nginx", ["nginx", "-p", ".", "-e", "stderr", "-c", self._write("nginx.conf", config)])

        def view():
            # Every instance responds with 404, so nginx tries all that it knows.
            tried = request("GET", f"http://{proxy}/missing").headers["Tried"]
            return dict.fromkeys(tried.split(", "), True) if tried else None

        yield Watcher("nginx", view, caches=False, reach=through(f"http://{proxy}"))

    def dig(self):
        host, port = self.node.dns.split(":")

        def query(*arguments):
            """Returns the records, split into fields, or None after SERVFAIL."""
            argv = ["dig", "-r", f"@{host}", "-p", port, self.dns_name, *arguments]
            result = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
            assert result.returncode == 0 and "malformed" not in result.stdout, result.stdout
            if "status: SERVFAIL" in result.stdout:
                return None
            return [line.split() for line in result.stdout.splitlines() if line and not line.startswith(";")]

        def by_address():
            records = query("A")
            return records and {f"{fields[4]}:{self.port}": True for fields in records if fields[3] == "A"}

        def by_srv():
            if not (records := query("SRV", "+tcp")):
                return records
            hosts = {fields[0]: fields[4] for fields in records if fields[3] == "A"}
            return {f"{hosts[fields[7]]}:{fields[6]}": True for fields in records if fields[3] == "SRV"}

        yield Watcher("dig A over UDP", by_address, caches=False)
        yield Watcher("dig SRV over TCP", by_srv, caches=False)

    def libraries(self):
        for name, argv in library_clients(self.node).items():
            process = self.start(f"{name}-watcher", [*argv, self.service])

            def view(process=process):
                assert process.popen.poll() is None, "the client has exited"
                complete_lines = process.output().split("\n")[:-1]
                views = [line.removeprefix("view ") for line in complete_lines if line.startswith("view ")]
                return json.loads(views[-1]) if views else None

            yield Watcher(name, view, lists_draining=True, reads_consul=self.node.consul in argv)
