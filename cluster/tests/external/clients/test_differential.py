"""Sends the same calls to real Consul and to the registry, and compares the fields that Consul's clients read.

Names and ids of agent nodes, index values, the order of lists and the wording of errors are not compared. The last
test pins the known differences, which docs/internals/adapters.md lists.
"""

import json
import urllib.parse

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import pytest
from harness import Backend, request, wait_until

REGISTER = "agent/service/register"
TTL = {"TTL": "1h"}
PASSING = {"TTL": "1h", "Status": "passing"}


class Both:
    """Consul and a follower of the registry."""

    def __init__(self, consul, node):
        self.urls = [consul.url, node.consul]
        self.resolvers = [consul.dns, node.dns]

    def send(self, method, path, body=None):
        return [request(method, f"{url}/v1/{path}", body) for url in self.urls]

    def statuses(self, method, path, body=None):
        return [response.status for response in self.send(method, path, body)]

    def put(self, path, body=None):
        theirs, ours = self.send("PUT", path, body)
        assert (theirs.status, ours.status) == (200, 200), (path, theirs.text, ours.text)
        assert theirs.text.strip() == ours.text.strip()

    def agree(self, path, view):
        """Returns the common status and view of a read. Consul's agent updates its catalog in the background."""

        def read():
            theirs, ours = (
                (response.status, view(json.loads(response.text))) for response in self.send("GET", path)
            )
            assert ours == theirs, f"ours: {ours}\nConsul: {theirs}"
            return theirs

        return wait_until(f"both agree on {path}", read)

    def agree_on_service(self, name):
        """Compares every read of a service, and returns its health entries."""
        _, entries = self.agree(f"health/service/{name}", each(health_entry))
        for query in ("passing", "passing=false", "tag=a", "tag=A&tag=b", "stale&tag=none"):
            self.agree(f"health/service/{name}?{query}", each(health_entry))
        self.agree(f"health/service/{name.upper()}", each(health_entry))
        self.agree(f"catalog/service/{name}", each(catalog_entry))
        self.agree(f"health/checks/{name}", each(check))
        self.agree("catalog/services", lambda names: {k: sorted(v) for k, v in names.items()})
        for state in ("any", "passing", "warning", "critical"):
            self.agree(f"health/state/{state}", lambda all_: each(check)(c for c in all_ if c["ServiceID"]))
        self.agree("agent/services", by_id(service))
        self.agree("agent/checks", by_id(check))
        self.agree(f"agent/health/service/name/{name}", each(agent_health))
        return entries

    def resolve(self, name, kind):
        """Returns the common response code and answers."""

        def read():
            theirs, ours = (answers(resolver, name, kind) for resolver in self.resolvers)
            assert ours == theirs, f"ours: {ours}\nConsul: {theirs}"
            return theirs

        return wait_until(f"both agree on {kind} {name}", read)

    def indexes(self, path):
        return [int(response.headers["X-Consul-Index"]) for response in self.send("GET", path)]


def pick(value, *keys):
    """Returns the fields `keys`, which must exist. Clients treat null like an empty list or object."""
    return {key: value[key] if value[key] not in ([], {}) else None for key in keys}


def each(view):
    return lambda values: sorted((view(value) for value in values), key=lambda value: json.dumps(value))


def by_id(view):
    return lambda values: {key: view(value) for key, value in values.items()}


def service(value):
    fields = pick(value, "ID", "Service", "Tags", "Address", "Port", "Meta", "Weights", "EnableTagOverride")
    return fields | {"TaggedAddresses": given_addresses(value.get("TaggedAddresses"))}


def given_addresses(tagged: dict[str, object] | None) -> dict[str, object]:
    """Leaves out the tagged addresses that Consul derives from an IP address."""
    return {tag: address for tag, address in (tagged or {}).items() if not tag.endswith(("_ipv4", "_ipv6"))}


def check(value):
    # Each server words the output of its own probes, and of a missed TTL, differently.
    is_clients_output = value["Type"] not in ("http", "tcp") and value["ServiceName"] != "missed"
    fields = pick(value, "CheckID", "Name", "Status", "Notes", "ServiceID", "ServiceName", "ServiceTags", "Type")
    return fields | (pick(value, "Output") if is_clients_output else {})


def health_entry(value):
    node = pick(value["Node"], "Address", "Datacenter") | given_addresses(value["Node"]["TaggedAddresses"])
    return {"Service": service(value["Service"]), "Node": node, "Checks": each(check)(value["Checks"])}


def catalog_entry(value):
    names = ("ID", "Name", "Tags", "Address", "Port", "Meta", "Weights")
    return pick(value, *(f"Service{name}" for name in names), "Address", "Datacenter")


def agent_health(value):
    checks = each(lambda one: pick(one, "CheckID", "Name", "Status", "Notes"))(value["Checks"])
    return {"Service": service(value["Service"]), "Status": value["AggregatedStatus"], "Checks": checks}


def statuses(entries):
    """Returns the status of each service check."""
    return {one["CheckID"]: one["Status"] for entry in entries for one in entry["Checks"] if one["ServiceID"]}


def query(resolver, name, kind):
    host, port = resolver.rsplit(":", 1)
    return dns.query.udp(dns.message.make_query(name, kind, use_edns=0), host, port=int(port), timeout=15)


def answers(resolver, name, kind):
    """An SRV record is reduced to its priority, its port and the addresses of its target."""
    response = query(resolver, name, kind)

    def describe(record):
        if record.rdtype != dns.rdatatype.SRV:
            return record.to_text()
        sets = [one for one in response.additional if one.name == record.target and one.rdtype != dns.rdatatype.TXT]
        return f"{record.priority} {record.port} {sorted(address.to_text() for one in sets for address in one)}"

    assert all(records.ttl == 0 for records in response.answer)
    records = sorted(describe(record) for records in response.answer for record in records)
    return dns.rcode.to_text(response.rcode()), records


@pytest.fixture(scope="module")
def both(real_consul, cluster):
    return Both(real_consul, cluster.followers()[0])


@pytest.mark.parametrize(
    "definition",
    [
        {"Name": "bare"},
        {
            "Name": "full",
            "ID": "full/1:x",
            "Address": "127.0.0.7",
            "Port": 8080,
            "Tags": ["b", "a", "traefik.enable=true"],
            "Meta": {"secure": "true", "zone": "z1"},
            "Weights": {"Passing": 5000, "Warning": 0},
            "EnableTagOverride": True,
            "TaggedAddresses": {"wan": {"Address": "127.0.0.9", "Port": 80}},
            "Check": TTL | {"Notes": "first"},
            "Checks": [PASSING, PASSING | {"CheckID": "own", "Name": "Own check"}],
        },
        {"name": "lower", "port": 1, "tags": ["a"], "enable_tag_override": True, "checks": [{"ttl": "1h30m"}]},
        {"Name": "nulls", "ID": "", "Tags": None, "Meta": {"k": None}, "Check": {}, "Checks": None, "Connect": {}},
        {"Name": "nanos", "Address": "::1", "Check": {"TTL": 3_600_000_000_000, "Status": "warning"}},
    ],
    ids=lambda definition: definition.get("Name") or definition["name"],
)
def test_a_definition_is_returned_alike(both, definition):
    name = definition.get("Name") or definition["name"]
    service_id = urllib.parse.quote(definition.get("ID") or name, safe="")
    both.put(REGISTER, definition)
    assert len(both.agree_on_service(name)) == 1
    both.agree(f"agent/service/{service_id}", service)
    both.agree(f"agent/health/service/id/{service_id}", agent_health)
    both.put(f"agent/service/deregister/{service_id}")
    assert both.agree_on_service(name) == []


def test_checks_and_maintenance_change_alike(both):
    definition = {"Name": "web", "ID": "w1", "Port": 80, "Tags": ["a"], "Check": TTL}
    extra = {"Name": "extra", "ServiceID": "w1"} | PASSING
    own, held = "service:w1", "_service_maintenance:w1"
    for path, body, expected in [
        (REGISTER, definition, {own: "critical"}),
        (f"agent/check/pass/{own}?note=all+good", None, {own: "passing"}),
        (f"agent/check/fail/{own}", None, {own: "critical"}),
        (f"agent/check/update/{own}", {"Status": "warning", "Output": "slow"}, {own: "warning"}),
        ("agent/service/maintenance/w1?enable=true&reason=disk", None, {own: "warning", held: "critical"}),
        (REGISTER, definition | {"Port": 81}, {own: "warning", held: "critical"}),
        ("agent/service/maintenance/w1?enable=false", None, {own: "warning"}),
        ("agent/check/register", extra, {own: "warning", "extra": "passing"}),
        (REGISTER, definition, {own: "warning", "extra": "passing"}),
        (f"agent/check/deregister/{own}", None, {"extra": "passing"}),
        (f"{REGISTER}?replace-existing-checks=true", definition, {own: "critical"}),
        (f"agent/check/pass/{own}", None, {own: "passing"}),
        ("agent/maintenance?enable=true&reason=patch", None, {own: "passing"}),
        ("agent/maintenance?enable=false", None, {own: "passing"}),
        ("agent/service/deregister/w1", None, {}),
    ]:
        both.put(path, body)
        assert statuses(both.agree_on_service("web")) == expected, path


def test_probes_and_missed_reports_end_alike(both):
    def wait_for(name, expected):
        path = f"health/service/{name}"
        wait_until(f"{name} is {expected}", lambda: statuses(both.agree(path, each(health_entry))[1]) == expected)

    both.put(REGISTER, {"Name": "missed", "Check": {"TTL": "3s", "Status": "passing"}})
    with Backend() as backend:
        http = {"CheckID": "http", "HTTP": f"http://localhost:{backend.port}/ready", "Interval": "1s"}
        tcp = {"CheckID": "tcp", "TCP": backend.address, "Interval": "1s"}
        both.put(REGISTER, {"Name": "probed", "Port": backend.port, "Checks": [http, tcp]})
        for code, status in [(200, "passing"), (429, "warning"), (500, "critical")]:
            backend.status = code
            wait_for("probed", {"http": status, "tcp": "passing"})
    wait_for("probed", {"http": "critical", "tcp": "critical"})
    wait_for("missed", {"service:missed": "critical"})
    for name in ("probed", "missed"):
        both.put(f"agent/service/deregister/{name}")


def test_external_services_are_alike(both):
    node = {"Node": "rds", "Address": "127.0.0.9", "NodeMeta": {"rack": "7"}, "TaggedAddresses": {"wan": "127.0.0.6"}}
    database = {"Service": "db", "ID": "db1", "Port": 5432, "Tags": ["a"]}
    ping = {"CheckID": "ping", "Name": "Ping", "ServiceID": "db1"}
    for path, body, expected in [
        ("register", node | {"Service": database, "Check": ping}, {"ping": "critical"}),
        ("register", node | {"Check": ping | {"Status": "passing", "Output": "1 ms"}}, {"ping": "passing"}),
        ("register", node | {"Service": database | {"Port": 5433}}, {"ping": "passing"}),
        ("register", node | {"Address": "127.0.0.10"}, {"ping": "passing"}),
        ("deregister", {"Node": "rds", "CheckID": "ping"}, {}),
    ]:
        both.put(f"catalog/{path}", body)
        assert statuses(both.agree_on_service("db")) == expected, body
    _, nodes = both.agree("catalog/service/db?node-meta=rack:7", each(lambda entry: pick(entry, "Node", "NodeMeta")))
    assert nodes == [{"Node": "rds", "NodeMeta": {"rack": "7"}}]
    both.put("catalog/deregister", {"Node": "rds"})
    assert both.agree_on_service("db") == []


def test_dns_answers_are_alike(both):
    instances = {
        "n1": {"Address": "127.0.0.11", "Port": 1001, "Tags": ["a"], "Check": PASSING},
        "n2": {"Address": "127.0.0.12", "Port": 1002, "Check": TTL | {"Status": "warning"}},
        "n3": {"Address": "127.0.0.13", "Port": 1003, "Tags": ["a"], "Check": TTL},
        "n4": {"Address": "::1", "Port": 1004, "Tags": ["six"]},
        "n5": {"Port": 1005},
    }
    for service_id, definition in instances.items():
        both.put(REGISTER, {"Name": "named", "ID": service_id} | definition)
    both.put(REGISTER, {"Name": "alias", "Address": "a.named.service.consul"})
    both.agree_on_service("named")
    for name, kind, code, count in [
        ("named.service.consul", "A", "NOERROR", 3),
        ("NAMED.service.dc1.consul", "A", "NOERROR", 3),
        ("named.service.consul", "AAAA", "NOERROR", 1),
        ("named.service.consul", "SRV", "NOERROR", 4),
        ("_named._tcp.service.consul", "SRV", "NOERROR", 4),
        ("_named._a.service.consul", "SRV", "NOERROR", 1),
        ("_named._tcp.consul", "SRV", "NOERROR", 4),
        ("_named._a.dc1.consul", "SRV", "NOERROR", 1),
        ("alias.service.consul", "A", "NOERROR", 2),
        ("consul.service.consul", "A", "NOERROR", 1),
        ("a.named.service.consul", "A", "NOERROR", 1),
        ("a.named.service.consul", "AAAA", "NOERROR", 0),
        ("7f00000b.addr.dc1.consul", "A", "NOERROR", 1),
        ("none.named.service.consul", "A", "NXDOMAIN", 0),
        ("unknown.service.consul", "A", "NXDOMAIN", 0),
    ]:
        actual_code, records = both.resolve(name, kind)
        assert (actual_code, len(records)) == (code, count), (name, kind, records)
    both.put("agent/service/maintenance/n1?enable=true&reason=disk")
    both.agree_on_service("named")
    assert both.resolve("a.named.service.consul", "A") == ("NXDOMAIN", [])
    for service_id in [*instances, "alias"]:
        both.put(f"agent/service/deregister/{service_id}")


def test_the_index_moves_for_the_same_changes(both):
    definition = {"Name": "watched", "Check": PASSING}
    path = "health/service/watched"
    both.put(REGISTER, definition)
    both.agree_on_service("watched")
    before = both.indexes(path)
    both.put("agent/check/pass/service:watched")
    both.put(REGISTER, definition)
    both.put(REGISTER, {"Name": "other"})
    both.agree_on_service("other")
    assert both.indexes(path) == before
    for change in ("agent/check/fail/service:watched", "agent/service/deregister/watched"):
        both.put(change)
        for url, index in zip(both.urls, before, strict=True):
            assert int(request("GET", f"{url}/v1/{path}?index={index}").headers["X-Consul-Index"]) > index
        both.agree_on_service("watched")
        before = both.indexes(path)
    both.put("agent/service/deregister/other")


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("PUT", REGISTER, "{", 400),
        ("PUT", REGISTER, {"Port": 80}, 400),
        ("PUT", REGISTER, {"Name": "x", "Port": "80"}, 400),
        ("PUT", REGISTER, {"Name": "x", "prot": 80}, 400),
        ("PUT", REGISTER, {"Name": "x", "healthcheck": TTL}, 400),
        ("PUT", REGISTER, {"service": {"name": "x"}}, 400),
        ("PUT", "agent/maintenance", None, 400),
        ("PUT", REGISTER, {"Name": "x", "Address": "0.0.0.0"}, 400),
        ("PUT", REGISTER, {"Name": "x", "Meta": {"a.b": "c"}}, 400),
        ("PUT", REGISTER, {"Name": "x", "Weights": {"Warning": 1}}, 400),
        ("PUT", REGISTER, {"Name": "x", "Check": {"TTL": "10"}}, 400),
        ("PUT", REGISTER, {"Name": "x", "Check": {"Name": "no type"}}, 400),
        ("PUT", REGISTER, {"Name": "x", "Check": TTL | {"Interval": "1s"}}, 400),
        ("PUT", REGISTER, {"Name": "x", "Check": TTL | {"Status": "up"}}, 400),
        ("PUT", REGISTER, {"Name": "x", "Check": {"TCP": "localhost:1"}}, 400),
        ("PUT", "agent/service/deregister/x", None, 200),
        ("PUT", "agent/service/maintenance/x", None, 400),
        ("PUT", "agent/service/maintenance/x?enable=true", None, 404),
        ("PUT", "agent/check/update/x", {"Status": "up"}, 400),
        ("PUT", "agent/check/deregister/x", None, 200),
        ("PUT", "catalog/deregister", {"Node": "x", "ServiceID": "x"}, 200),
        ("GET", "agent/check/pass/x", None, 405),
        ("GET", "agent/service/x", None, 404),
        ("GET", "agent/health/service/id/x", None, 404),
        ("GET", "health/service/x?index=x", None, 400),
        ("GET", "health/service/x?index=1&wait=10", None, 400),
        ("GET", "health/service/x?passing=x", None, 400),
        ("GET", "health/service/x?stale&consistent", None, 400),
        ("GET", "health/service/x?dc=far", None, 500),
        ("GET", "kv/x", None, 404),
        ("GET", "event/list", None, 200),
        ("GET", "health/connect/x", None, 200),
        ("GET", "catalog/connect/x", None, 200),
        ("GET", "agent/members", None, 200),
    ],
)
def test_bad_and_unknown_requests_get_the_same_status(both, method, path, body, status):
    assert both.statuses(method, path, body) == [status, status]


def test_known_differences(both):
    """Each list has Consul's result first."""
    assert both.statuses("PUT", "agent/check/pass/x") == [500, 404]
    assert both.statuses("PUT", "catalog/register", {"Node": "empty", "Address": "127.0.0.9"}) == [200, 400]
    assert both.statuses("PUT", "agent/maintenance?enable=true") == [200, 404]
    both.put("agent/maintenance?enable=false")
    assert both.statuses("PUT", REGISTER, {"Name": "odd", "Port": 1, "Unknown": 1}) == [400, 200]

    both.put(REGISTER, {"Name": "odd", "Port": 1, "Weights": {"Passing": 3, "Warning": 1}, "Check": TTL})
    for note in ("first", "second"):
        both.put(f"agent/check/pass/service:odd?note={note}")
    assert [checks.json()["service:odd"]["Output"] for checks in both.send("GET", "agent/checks")] == ["second", "first"]
    wait_until("both resolve the service", lambda: both.resolve("odd.service.consul", "SRV")[1])
    assert [query(resolver, "odd.service.consul", "SRV").answer[0][0].weight for resolver in both.resolvers] == [3, 192]
    both.put("agent/service/deregister/odd")
