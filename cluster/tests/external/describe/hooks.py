"""Schemathesis hooks: stricter responses, shorter waits, and the request rules that a schema cannot express."""

import json
import os
import re
from typing import Any
from urllib.parse import parse_qs, parse_qsl, urlsplit

import schemathesis
from spellings import is_spelling

# The reasons for which a node may reject a request that matches the document.
RULES_BEYOND_SCHEMA = (
    # Rules between fields.
    "sequence numbers start at 1 when client is set",
    "must start at 1 and be greater than base_seq",
    "the shares must add up to 100",
    "is set together with (traffic|previous_traffic|value|routes|add)",
    "^routes: is empty; to remove all routes",
    "^history: is set without service",
    "^state: must be (paused|stopped) if there is",
    "^writes: has an entry without value, delete or expected",
    "^key: .* (it must start with the name of a service|in two writes)",
    "^routes: .* have an identical match",
    "^checks: cannot be turned off and have paths too",
    "^request_id: is empty; a request that queues",
    "^steps: (must be increasing|has 11 steps, with the one to 100)",
    "^traffic: has a sample whose failures exceed its attempts",
    "^key: give exactly one of key, prefix and all",
    "^prefix: is given with key",
    "^expected_revision: applies to one key",
    r"^operations\[\d+\]\.\w+: (is missing|does not apply to)",
    # The limit applies to the grants that differ in meaning.
    r"grants: has \d+ entries; at most 32",
    # Rules that depend on the catalog.
    "the precondition does not hold",
    "^at_revision: .* the catalog is at revision",
    "^page_token: ",
    "^seq: was used for another request",
    "^(settings_)?revision: .* but the cluster is at",
    # A schema counts characters, and has no ranges for the 64-bit integers that JSON carries as strings.
    r"has \d+ bytes; (at most|the limit is)",
    r"entries of up to \d+ bytes",
    r"^key: has \d{4} bytes; use 1 to",
    r"^problems: has a key above \d+ bytes",
    r"^message: must have at most \d+ bytes",
    r'is "\d{20}"; expected a smaller number',
    "the maximum is 100 years",
    "node ids start at 1",
    # The syntax of URLs, Unicode spaces, and reserved names.
    r'^(url|peer|grpc|rest)\b.*: (is ".*", but |has no host)',
    "contains white space",
    "surrounding spaces",
    "which is reserved",
    "^tcp_port: .* which flux uses itself",
    # The syntax of routes and schedules, which are text with a grammar of their own, and of addresses.
    "^schedule: is invalid: ",
    r"^routes\[\d+\]: ",
    "^rows: has an invalid route ",
    "^allow: .* is not an address or a range",
    # The binary format of a backup's rows.
    "^rows: has a row that is not a saved key",
)

# Parameters that make a node wait for this many milliseconds, or until this revision exists.
WAITS = ("wait_ms", "min_revision", "after_revision")
BARRIERS = ("waitReady", "drain", "waitSettings", "waitTable")


def close_objects(schema: Any) -> None:
    """Forbids undocumented fields. The served documents allow them, because later versions may add some."""
    if isinstance(schema, list):
        for item in schema:
            close_objects(item)
    elif isinstance(schema, dict):
        if schema.get("type") == "object" and "properties" in schema and not {"allOf", "oneOf", "anyOf"} & set(schema):
            schema.setdefault("additionalProperties", False)
        for member in schema.values():
            close_objects(member)


@schemathesis.hook
def before_load_schema(_context: schemathesis.HookContext, raw_schema: dict[str, Any]) -> None:
    close_objects(raw_schema)


def is_within(value: Any, maximum: int) -> bool:
    """Returns whether a node would read `value` as an integer between 0 and `maximum`."""
    try:
        return 0 <= float(str(value)) <= maximum
    except ValueError:
        return False


@schemathesis.hook
def before_call(_context: schemathesis.HookContext, case: schemathesis.Case, **_arguments: Any) -> None:
    operation = case.operation.definition.raw.get("operationId")
    if case.operation.definition.raw.get("tags", [""])[0] not in ("Registry", "Deploys", "Tables", "Keys", "Locks"):
        return
    query = dict(case.query or {})
    for name in WAITS:
        values = query.get(name)
        if any(is_within(value, 2**64) for value in (values if isinstance(values, list) else [values])):
            query[name] = 1
    if operation == "watch" and str(query.get("wait", "1"))[:1].isdigit():
        query["wait"] = "1ms"
    if operation == "acquireLock" and isinstance(case.body, dict) and is_within(case.body.get("waitMs"), 2**32 - 1):
        case.body = {**case.body, "waitMs": 1}
    if operation in BARRIERS:
        if not isinstance(case.body, dict):
            query["deadline_ms"] = 1
        elif case.body.get("deadlineMs") is None or is_within(case.body["deadlineMs"], 3_600_000):
            case.body = {**case.body, "deadlineMs": 1}
    if query != (case.query or {}):
        case.query = query


def is_other_spelling(case: schemathesis.Case, response: schemathesis.Response) -> bool:
    """Returns whether the request that was sent is another spelling of one that matches the document."""
    document, operation = case.operation.schema.raw_schema, case.operation.definition.raw
    is_legacy = case.operation.path.startswith("/api/")
    query = parse_qs(urlsplit(response.request.url).query, keep_blank_values=True)
    for parameter in operation.get("parameters", []):
        name, schema = parameter["name"], parameter["schema"]
        values = query.get(name, []) if parameter["in"] == "query" else [str(case.path_parameters[name])]
        # An empty value leaves a parameter unset, and a parameter may be repeated with the same value.
        values = set(values) - {""}
        if len(values) > 1 or not all(is_spelling(value, schema, document) for value in values):
            return False
    if "requestBody" not in operation:
        return True
    schema = operation["requestBody"]["content"]["application/json"]["schema"]
    sent = os.fsdecode(response.request.body or "")
    # An optional body may be a form, in which a lone word is an unknown field.
    if not operation["requestBody"].get("required") and not sent.lstrip("\"'").startswith(("{", "[")):
        return is_spelling(dict(parse_qsl(sent)), schema, document)
    try:
        body = json.loads(sent)
    except ValueError:
        return False
    if isinstance(body, dict) and "url" in body:
        # A registration may have fields of the client's own under these names. `client` counts only with `seq`.
        body = {name: value for name, value in body.items() if name not in ("by", "why", "client") or isinstance(value, str)}
        if body.get("seq") in (None, 0, "0"):
            body.pop("client", None)
    if isinstance(body, dict) and "restore" in case.operation.path:
        # An absent list is empty.
        body = {"instances": [], "tokens": []} | {name: value for name, value in body.items() if value is not None}
    return is_spelling(body, schema, document, is_legacy=is_legacy)


@schemathesis.hook
def filter_failure(_context: schemathesis.HookContext, failure: Any, case: schemathesis.Case, response: schemathesis.Response) -> bool:
    """Keeps every failure but those that the request rules above explain."""
    if case.operation.schema.raw_schema["info"]["title"] != "Registry API":
        return True
    match type(failure).__name__:
        case "RejectedPositiveData":
            return not any(re.search(rule, response.json()["detail"]) for rule in RULES_BEYOND_SCHEMA)
        case "AcceptedNegativeData":
            if case.operation.definition.raw.get("operationId") == "batchKeys":
                # A batch rejects each of its requests in that request's result.
                results = response.json().get("gets", []) + response.json().get("puts", [])
                if any(result.get("error", {}).get("code") == "INVALID" for result in results):
                    return False
            return not is_other_spelling(case, response)
        case _:
            return True
