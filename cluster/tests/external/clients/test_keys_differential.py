"""Sends the same random calls for keys, sessions and transactions to Consul and to the registry.

Indexes and session ids differ, so a call names them by their role, and the responses are compared without their values.
Set KEYS_SEED to repeat the run of another day.
"""

import base64
import json
import os
import random
import re
import time
import urllib.parse
from collections import Counter
from typing import Any

import pytest
from harness import Cluster, RealConsul
from testkit import Response, request

FIRST_SEED = int(os.environ.get("KEYS_SEED") or time.time() // 86400 * 10)
CALLS = 500
KEYS = ["a", "a/", "a/b", "a/b/c", "ab", "é +,%?"]
PREFIXES = ["", "a", "a/", "a/b", "none"]
VALUES = [b"", b"1", b"1", "\0é\n".encode()]
FLAGS = [0, 0, 0, 7, 2**64 - 1]
VERBS = [
    *["set", "set", "cas", "lock", "unlock", "get", "get-tree", "check-index", "check-session", "check-not-exists"],
    *["delete", "delete-cas", "delete-tree"],
]
UNKNOWN_SESSION = "00000000-0000-4000-8000-000000000000"


class Player:
    """Makes the calls of one seed to one server, below a prefix of its own."""

    def __init__(self, url: str, seed: int) -> None:
        self.url, self.random, self.root = url, random.Random(seed), f"seed-{seed}/"
        self.sessions = [UNKNOWN_SESSION]
        self.entries: dict[str, Any] = {}
        self.index = 0

    def send(self, method: str, path: str, body: Any = None) -> Response:
        return request(method, f"{self.url}/v1/{path}", body)

    def key(self, choices: list[str] = KEYS) -> str:
        return self.root + self.random.choice(choices)

    def index_for(self, key: str) -> int:
        current = self.entries.get(key, {}).get("ModifyIndex", 0)
        return self.random.choice([current, current, 0, 2**62])

    def session_for(self, key: str) -> str:
        recent = self.random.choice(self.sessions[-3:])
        return self.random.choice([recent, self.entries.get(key, {}).get("Session", recent)])

    def operation(self) -> dict[str, Any]:
        verb = self.random.choice(VERBS)
        key = self.key(PREFIXES if verb.endswith("tree") else KEYS)
        value = base64.b64encode(self.random.choice(VALUES)).decode()
        fields = {"Flags": self.random.choice(FLAGS), "Index": self.index_for(key), "Session": self.session_for(key)}
        return {"KV": {"Verb": verb, "Key": key, "Value": value, **fields}}

    def next_call(self) -> tuple[str, str, Any]:
        choice, key = self.random.choice, self.key()
        path, prefix = f"kv/{urllib.parse.quote(key)}", f"kv/{self.key(PREFIXES)}"
        put, value = f"{path}?flags={choice(FLAGS)}", choice(VALUES)
        index, session = self.index_for(key), self.session_for(key)
        definition = {"Name": self.root, "TTL": choice(["1h", "3600.0s"]), "LockDelay": "0s"}
        options = choice([{}, {"behavior": "delete", "checks": []}, {"Behavior": "release", "Checks": ["serfHealth"]}])
        weighted = [
            (3, "GET", path + choice(["", "?raw", "?consistent"]), None),
            (3, "GET", prefix + choice(["?recurse", "?keys", "?keys&separator=/", "?keys&separator=/b"]), None),
            (6, "PUT", put + choice(["", f"&cas={index}"]), value),
            (6, "PUT", f"{put}&acquire={session}", value),
            (3, "PUT", f"{put}&release={session}", value),
            (3, "DELETE", choice([path, f"{path}?cas={index}", f"{path}?cas={index}", f"{prefix}?recurse"]), None),
            (9, "PUT", "txn", [self.operation() for _ in range(choice([1, 1, 2, 4]))]),
            (2, "PUT", "session/create", definition | options),
            (2, "PUT", f"session/{choice(['renew', 'destroy'])}/{session}", None),
            (1, "GET", choice([f"session/info/{session}", "session/list"]), None),
        ]
        return self.random.choices(weighted, [call[0] for call in weighted])[0][1:]

    def mask(self, text: str) -> Any:
        text = re.sub(r"[0-9a-f-]{36}", lambda found: f"session {self.sessions.index(found[0])}", text)
        text = re.sub(r"index \d+ != \d+", "index differs", text)
        if not text.startswith(("[", "{")):
            return text.strip()
        own = {"CreateIndex", "ModifyIndex", "Node", "LastContact"}
        return json.loads(text, object_hook=lambda fields: {name: name in own or fields[name] for name in fields})

    def step(self) -> tuple[tuple[str, str, Any], dict[str, Any]]:
        """Makes a call. Returns it with its response, the keys after it, and which indexes it has moved."""
        call = self.next_call()
        response = self.send(*call)
        if call[1] == "session/create":
            self.sessions.append(response.json()["ID"])
        if call[1] == "session/list":
            own = [session for session in response.json() if session["Name"] == self.root]
            response.text = json.dumps(sorted(own, key=lambda session: session["CreateIndex"]))
        listing = self.send("GET", f"kv/{self.root}?recurse")
        before, self.entries = self.entries, {entry["Key"]: entry for entry in json.loads(listing.text or "[]")}
        earlier, self.index = self.index, int(listing.headers["X-Consul-Index"])
        moved = {
            key: [entry[name] > before.get(key, {}).get(name, 0) for name in ("CreateIndex", "ModifyIndex")]
            for key, entry in self.entries.items()
        }
        return call, {
            "status": response.status,
            "body": self.mask(response.text),
            "has index": call[0] == "GET" and "X-Consul-Index" in response.headers,
            "keys": self.mask(listing.text),
            "moved": moved,
            "a watch sees any change": before == self.entries or self.index > earlier,
        }


@pytest.fixture(scope="module")
def urls(real_consul: RealConsul, cluster: Cluster) -> list[str]:
    return [real_consul.url, cluster.followers()[0].consul]


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + 10))
def test_random_calls_get_the_same_responses(urls: list[str], seed: int) -> None:
    consul, registry = (Player(url, seed) for url in urls)
    statuses: Counter[int] = Counter()
    for number in range(CALLS):
        (_, expected), (call, actual) = consul.step(), registry.step()
        assert actual == expected, f"call {number}: {call}"
        statuses[actual["status"]] += 1
    assert {200, 404, 409} <= set(statuses), statuses


def create_session(url: str, definition: dict[str, Any]) -> str:
    return request("PUT", f"{url}/v1/session/create", definition).json()["ID"]


def test_a_session_lasts_twice_its_ttl_and_its_lock_delay_follows(urls: list[str]) -> None:
    begun = time.monotonic()
    for url in urls:
        session = create_session(url, {"TTL": "10s", "Behavior": "delete", "LockDelay": "60s"})
        assert request("PUT", f"{url}/v1/kv/expiring?acquire={session}").json()
    for url in reversed(urls):
        response = request("GET", f"{url}/v1/kv/expiring")
        if response.status == 200:
            response = request("GET", f"{url}/v1/kv/expiring?index={response.headers['X-Consul-Index']}", timeout=70)
        assert response.status == 404
        assert time.monotonic() - begun >= 20
        assert not request("PUT", f"{url}/v1/kv/expiring?acquire={create_session(url, {'TTL': '1h'})}").json()


def operations(count: int, **fields: Any) -> list[dict[str, Any]]:
    return [{"KV": {"Verb": "set", "Key": "t"} | fields}] * count


# Each case has Consul's status, and then the registry's. docs/internals/adapters.md lists those that differ.
EDGES = [
    ("GET", "kv/", None, 400, 400),
    ("GET", "kv?keys", None, 301, 301),
    ("GET", "kv//a/x", None, 301, 301),
    ("GET", "kv/a?stale&consistent", None, 400, 400),
    ("PUT", "kv/a%00", "", 400, 400),
    ("PUT", f"kv/a?cas=1&acquire={UNKNOWN_SESSION}", "", 400, 400),
    ("PUT", "kv/large", "x" * 524288, 200, 200),
    ("PUT", "kv/large", "x" * 524289, 413, 413),
    ("DELETE", "kv/", None, 400, 400),
    ("DELETE", "kv/a?recurse&cas=1", None, 400, 400),
    ("GET", "session/info/", None, 400, 400),
    ("PUT", "session/create", {"TTL": "5s"}, 500, 500),
    ("PUT", "session/create", {"TTL": "25h"}, 500, 500),
    ("PUT", "session/create", {"TTL": 15}, 400, 400),
    ("PUT", "session/create", {"TTL": "1h", "Checks": ["none"]}, 500, 500),
    ("PUT", "session/create", {"Checks": []}, 200, 200),
    ("PUT", "txn", [], 200, 200),
    ("PUT", "txn", "{", 400, 400),
    ("PUT", "txn", operations(1, Value="!"), 400, 400),
    ("PUT", "txn", operations(1, Indx=1), 400, 400),
    ("PUT", "txn", operations(1, Verb="put"), 409, 409),
    ("PUT", "txn", operations(1, Key=""), 409, 409),
    ("PUT", "txn", operations(129), 413, 413),
    ("PUT", "txn", operations(1, Value=[49]), 200, 400),
    ("PUT", "txn", operations(128), 413, 200),
    ("PUT", "txn", operations(1, Value="AAAA" * 170000), 413, 200),
    ("PUT", "txn", operations(1, Verb="get-or-empty"), 409, 200),
    ("PUT", "txn", operations(1) + operations(1, Verb="get", Key="large"), 200, 500),
    ("PUT", "txn", operations(1, Verb="check-session"), 200, 409),
    ("PUT", "txn", [{"Node": {"Verb": "get", "Node": {"Node": "reference"}}}], 200, 501),
    ("PUT", "session/create", None, 200, 400),
    ("PUT", "session/create", {"TTL": "1h", "Node": "unknown"}, 500, 200),
    ("PUT", "session/create", {"TTL": "1h", "Behavior": "keep"}, 500, 400),
    ("PUT", "session/create", {"TTL": "1h", "Behaviour": "delete"}, 200, 400),
    ("GET", "session/info/x", None, 500, 200),
    ("PUT", "kv/a?cas=x", "", 500, 400),
    ("PUT", "kv/a//b", "", 301, 400),
    ("PUT", "kv/" + "k" * 1025, "", 200, 413),
    ("DELETE", "kv/none?recurse=false", None, 200, 400),
]


def test_edge_cases_and_known_differences(urls: list[str]) -> None:
    def label(method: str, path: str, body: Any) -> str:
        return f"{method} {path:.60} {body!s:.100}"

    actual = [
        (label(method, path, body), *(request(method, f"{url}/v1/{path}", body).status for url in urls))
        for method, path, body, *_ in EDGES
    ]
    assert actual == [(label(*case[:3]), *case[3:]) for case in EDGES]
