"""The HTTP API of a real node. Every response is compared with the OpenAPI document that the node serves."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from select import select
from typing import Any

import grpc
import httpx
import msgpack
import pytest

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.quorate_pb2_grpc import QuorateStub
from quorate.cluster.rpc.submit_links import SubmitLinks
from quorate.cluster.values.task import TaskState
from quorate.cluster.web.api.routes import REQUESTS_MAX
from quorate.executor import encode_arguments
from quorate.executor.running.remote_workers.access import Access
from tests.clusters import Clusters
from tests.integration.web.page_browser import chromium
from tests.integration.web.web_node import (
    DOCS,
    TOKENS,
    WebNode,
    code_blocks,
    documented_location,
    nginx,
    program,
    web_node,
)
from tests.openapi_check import assert_documented
from tests.waiting import until

pytestmark = pytest.mark.timeout(180)

HANDLERS = "tests.integration.web.http_api_handlers"
ADD = {"handler": "add", "args": [2, 3]}
LATER = ADD | {"delay_s": "1h"}
ATTEMPTS = """async ([api, task, key]) => {
    const body = JSON.stringify(task), json = { "Content-Type": "application/json" };
    const attempts = [
        fetch(`${api}/tasks`, { method: "POST", headers: json, body }),
        fetch(`${api}/tasks`, { method: "POST", headers: { ...json, "X-Forwarded-For": "127.0.0.1" }, body }),
        fetch(`${api}/tasks`, { method: "POST", mode: "no-cors", headers: json, body }),
        fetch(`${api}/tasks`, { method: "POST", mode: "no-cors", body: new Blob([body]) }),
        fetch(`${api}/tasks/${key}`, { method: "DELETE" }),
        fetch(`${api}/tasks/${key}`),
    ];
    return (await Promise.allSettled(attempts)).map((one) => one.value?.ok ?? false);
}"""


class Api:
    """Calls a node's API with the token of one role."""

    def __init__(self, http: httpx.Client, role: str) -> None:
        self._http, self._authorization = http, {"Authorization": f"Bearer {TOKENS[role]}"} if role else {}
        self._document = http.get("/openapi.json").json()

    def call(self, method: str, path: str, headers: dict[str, str] | None = None, **more: Any) -> tuple[int, Any]:
        response = self._http.request(method, path, headers=self._authorization | (headers or {}), **more)
        template = re.sub("^/tasks/[^/?]+", "/tasks/{key}", path).partition("?")[0]
        assert response.headers["content-type"] == "application/json"
        assert_documented(self._document, method, template, response.status_code, response.json())
        return response.status_code, response.json()

    def code(self, method: str, path: str, headers: dict[str, str] | None = None, **more: Any) -> str:
        return self.call(method, path, headers, **more)[1].get("code", "ok")

    def submit(self, task: dict[str, Any]) -> str:
        status, body = self.call("POST", "/tasks", json=task)
        assert (status, body.get("is_new")) == (201, True), body
        return body["key"]

    def result(self, key: str) -> tuple[int, Any]:
        return self.call("GET", f"/tasks/{key}/result?wait_s=30")


@pytest.fixture(scope="module")
def node(module_clusters: Clusters) -> WebNode:
    return web_node(module_clusters, HANDLERS, with_tokens=True)


@pytest.fixture(scope="module")
def http(node: WebNode) -> Iterator[httpx.Client]:
    with httpx.Client(base_url=f"{node.url}/api/v1", timeout=60, trust_env=False) as client:
        yield client


@pytest.fixture
def api(http: httpx.Client) -> Api:
    return Api(http, "submit")


def test_the_manuals_example_works_directly_and_through_nginx(node: WebNode, api: Api, tmp_path: Path) -> None:
    (script,) = code_blocks("use/http-api.md", "sh")
    shown_result, shown_task, _ = map(json.loads, code_blocks("use/http-api.md", "json"))
    environment = {
        "PATH": os.pathsep.join([str(Path(sys.executable).parent), str(Path(program("curl")).parent)]),
        "QUORATE_TOKEN": TOKENS["submit"],
        "CURL_CA_BUNDLE": str(tmp_path / "ca.crt"),
    }
    with nginx(tmp_path, documented_location(node.url)) as proxy:
        direct, proxied = (
            json.loads(subprocess.check_output(["/bin/sh", "-ec", script], env=environment | {"QUORATE_URL": url}))
            for url in (node.url, f"{proxy}/quorate")
        )
    assert direct == proxied == shown_result | {"key": direct["key"]}
    assert api.call("GET", f"/tasks/{api.submit(shown_task)}")[1]["state"] == "delayed"


def test_a_task_is_found_by_its_idempotency_key_and_described(api: Api) -> None:
    key = api.submit(LATER | {"unique": "a/b c", "tenant": "acme"})
    status, found = api.call("GET", "/tasks", params={"unique": "a/b c", "describe": "true"})
    assert (status, found["key"], found["description"]["tenant"]) == (200, key, "acme")
    assert api.call("GET", f"/tasks/{key}?describe=true") == (200, found)
    assert (api.code("GET", "/tasks?unique=other"), api.code("GET", "/tasks")) == ("not-found", "invalid")


def test_results_and_failures_are_returned_as_json(api: Api) -> None:
    key = api.submit({"handler": "receipt"})
    receipt = {"at": "2027-01-31T09:00:00+00:00", "total": "9.90", "pdf": "JVBERg=="}
    assert api.result(key) == api.call("GET", f"/tasks/{key}/result") == (200, {"key": key, "result": receipt})
    status, dead = api.result(api.submit({"handler": "fail"}))
    assert (status, dead["code"], dead["error_classes"][0]) == (409, "dead", "builtins.ValueError")
    assert "no such order" in dead["error"]
    assert api.result(api.submit({"handler": "unserializable"}))[1]["code"] == "result-gone"
    assert api.call("GET", f"/tasks/{2**63 - 1}")[1]["state"] == "unknown"


def test_an_unfinished_task_reports_its_status_and_can_be_cancelled(api: Api) -> None:
    key = api.submit(LATER)
    status, body = api.call("GET", f"/tasks/{key}/result?wait_s=0.2")
    assert (status, body["state"], body["due_ms"] > 0) == (202, "delayed", True)
    assert api.call("DELETE", f"/tasks/{key}")[1]["state"] == "cancelled"
    assert api.result(key)[1]["code"] == "cancelled"

    key = api.submit({"handler": "work_forever"})
    halfway = {"done": 1, "total": 2, "note": "halfway"}
    until(lambda: api.call("GET", f"/tasks/{key}")[1]["progress"] == halfway, "the task reports progress")
    assert api.call("DELETE", f"/tasks/{key}?kill=true")[1]["state"] in ("running", "cancelled")
    assert api.result(key)[1]["code"] == "cancelled"


def test_debounced_submits_share_a_task_with_the_latest_arguments(api: Api, node: WebNode) -> None:
    status, first = api.call("POST", "/tasks", json=ADD | {"debounce_key": "sum", "delay_s": 3600, "max_delay_s": 7200})
    second = api.call("POST", "/tasks", json=ADD | {"debounce_key": "sum", "args": [4, 5]})
    assert (status, second) == (201, (200, {"key": first["key"], "is_new": False}))
    assert node.client.result(int(first["key"]), 60) == 9


def test_a_repeated_submit_is_one_task(api: Api, node: WebNode) -> None:
    submit = partial(api.call, "POST", "/tasks", {"Idempotency-Key": "order-7"}, json=ADD)
    status, first = submit()
    assert (status, submit()) == (201, (200, {"key": first["key"], "is_new": False}))
    status, refused = submit(json=ADD | {"args": [2, 4]})
    assert (status, refused["code"]) == (422, "unique-conflict")
    assert str(node.client.submit("add", 2, 3, unique="order-7").key) == first["key"]
    scoped = node.client.options(unique_scope="report-7").submit("add", 2, 3)
    answer = api.call("POST", "/tasks", json=ADD | {"unique_scope": "report-7"})
    assert answer == (200, {"key": str(scoped.key), "is_new": False})
    (reserved,) = map(str, node.client.reserve(1))
    assert api.submit(ADD | {"key": reserved}) == reserved


@pytest.mark.parametrize(
    ("task", "code", "message"),
    [
        ({"handler": "ad"}, "unknown-handler", "did you mean 'add'"),
        ({"handler": "add", "args": [1]}, "invalid", "cannot be called with these arguments"),
        (ADD | {"priority": "urgent"}, "invalid", "use one of high, normal, low"),
        (ADD | {"delay_s": 1e300}, "invalid", "a delay of"),
        (ADD | {"countdown": 5}, "invalid", "unknown field 'countdown'"),
        (ADD | {"key": str(2**62)}, "invalid", "never issued"),
        (ADD | {"args": ["x" * 900_000, ""]}, "invalid", "the limit is 900000"),
        (ADD | {"args": ["x" * 2_000_000, ""]}, "too-large", "exceeds 2,000,000 bytes"),
    ],
)
def test_an_invalid_task_is_refused_with_a_reason(api: Api, task: dict[str, Any], code: str, message: str) -> None:
    _, body = api.call("POST", "/tasks", json=task)
    assert body["code"] == code
    assert message in body["error"]


def test_an_invalid_request_gets_a_json_error(api: Api, http: httpx.Client) -> None:
    assert api.code("POST", "/tasks", content=json.dumps(ADD)) == "unsupported-media-type"
    for path in ("/tasks/0", "/tasks/abc", f"/tasks/{2**63}", "/tasks/1/result?wait=5", "/tasks/1/result?wait_s=31"):
        assert api.code("GET", path) == "invalid"
    assert http.get("/tasks/").json()["code"] == "not-found"
    wrong_method = http.put("/tasks/1")
    assert wrong_method.json()["code"] == "method-not-allowed"
    assert set(wrong_method.headers["allow"].split(", ")) == {"GET", "HEAD", "DELETE"}


def test_tokens_and_roles_are_those_of_grpc_and_the_cookie_does_not_count(api: Api, http: httpx.Client) -> None:
    key, reader, stranger = api.submit(LATER), Api(http, "read"), Api(http, "")
    assert reader.code("GET", f"/tasks/{key}") == reader.code("GET", f"/tasks/{key}/result") == "ok"
    assert reader.code("POST", "/tasks", json=ADD) == reader.code("DELETE", f"/tasks/{key}") == "permission-denied"
    for headers in ({}, {"Authorization": "Bearer wrong"}, {"Cookie": f"quorate_token={TOKENS['operate']}"}):
        assert stranger.code("POST", "/tasks", headers, json=ADD) == "unauthenticated"
        assert stranger.code("GET", f"/tasks/{key}", headers) == "unauthenticated"
    assert api.code("POST", "/tasks", {"Origin": "https://other.example"}, json=ADD) == "permission-denied"


def test_waiting_requests_are_bounded_and_do_not_block_other_operations(api: Api, node: WebNode) -> None:
    key = api.submit(LATER)
    with ExitStack() as stack:
        waiting = [
            stack.enter_context(closing(HTTPConnection(node.url.removeprefix("http://"), timeout=60)))
            for _ in range(REQUESTS_MAX + 1)
        ]
        for one in waiting:
            one.request(
                "GET", f"/api/v1/tasks/{key}/result?wait_s=30", None, {"Authorization": f"Bearer {TOKENS['read']}"}
            )
        assert select([one.sock for one in waiting], [], [], 60)[0], "no request was refused"
        api.submit(LATER)
        assert api.call("DELETE", f"/tasks/{key}")[1]["state"] == "cancelled"
        answers = [one.getresponse() for one in waiting]
        assert [one.headers["retry-after"] for one in answers if one.status == 429] == ["1"]
    assert api.result(key)[1]["code"] == "cancelled"


def test_grpc_and_the_submit_port_take_the_documented_layout_and_refuse_others(node: WebNode) -> None:
    documented = re.findall(r"\| `(92 [0-9a-f ]+)` \|", (DOCS.parent / "cluster/rpc/README.md").read_text())
    assert list(map(bytes.fromhex, documented)) == [encode_arguments([], {}), encode_arguments([2], {"b": "x"})]
    cases = [
        (msgpack.packb([[2], {"b": 3}]), ""),
        (b"", "invalid"),
        (b"[[2, 3], {}]", "invalid"),
        (msgpack.packb([2, 3]), "invalid"),
        (msgpack.packb([["x" * 2000], {("b",): 3}]), "invalid"),
        (msgpack.packb([["x" * 900_000, ""], {}]), "too-large"),
    ]
    request = pb.SubmitRequest(tasks=[pb.NewTask(handler="add", arguments=arguments) for arguments, _ in cases])
    access = Access(token=TOKENS["submit"])
    with grpc.insecure_channel(node.api) as channel, closing(SubmitLinks(access)) as links:
        answers = [QuorateStub(channel).Submit(request, timeout=30, metadata=access.headers())]

        def is_submitted_by_the_port() -> bool:
            links.learn(node.api, answers[0])
            answers[1:] = [links.call(node.api, request, 30)]
            return answers[1] is not None

        until(is_submitted_by_the_port, "the submit port is connected")
    for answer in answers:
        assert [task.code for task in answer.tasks] == [code for _, code in cases]
        assert "one MessagePack array of two elements" in answer.tasks[1].error
        assert node.client.result(answer.tasks[0].key) == 5


@pytest.mark.slow
def test_without_tokens_a_foreign_page_cannot_use_the_visitors_browser(tmp_path: Path, clusters: Clusters) -> None:
    with ExitStack() as stack:
        node = web_node(clusters, HANDLERS, with_tokens=False)
        site = stack.enter_context(
            ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path))
        )
        threading.Thread(target=site.serve_forever, daemon=True).start()
        stack.callback(site.shutdown)
        page = stack.enter_context(chromium()).new_page()
        key = node.client.submit("add", 2, 3, delay_s=3600).key
        task = ADD | {"unique": "from-a-page"}
        # Chromium resolves this name to loopback by itself, as a name does after DNS rebinding.
        rebound = node.url.replace("127.0.0.1", "rebound.localhost")

        for origin, target in ((f"http://127.0.0.1:{site.server_port}/", node.url), (f"{rebound}/livez", rebound)):
            page.goto(origin)
            assert not any(page.evaluate(ATTEMPTS, [f"{target}/api/v1", task, str(key)]))
        assert node.client.free_unique("from-a-page") == 0, "no task has the value"
        assert node.client.status(key).state is TaskState.DELAYED

        page.goto(f"{node.url}/livez")  # the same script does work from the node's own origin
        assert page.evaluate(ATTEMPTS, [f"{node.url}/api/v1", task, str(key)])[0]
        assert node.client.status(key).state is TaskState.CANCELLED


def test_a_search_finds_tagged_tasks_page_by_page(api: Api) -> None:
    keys = {api.submit(LATER | {"args": [2, 4711], "tags": ["over http"]}) for _ in range(3)}
    tasks, query = [], {"q": '4711 tag:"over http"', "limit": 2}
    while query.get("cursor") != "":
        _, page = api.call("GET", "/search", params=query)
        tasks, query["cursor"] = tasks + page["tasks"], page["cursor"]
    assert {task["key"] for task in tasks} == keys
    assert {(task["state"], task["description"]["arguments_text"]) for task in tasks} == {("delayed", "2, 4711")}
    assert [api.code("GET", f"/search?{text}") for text in ("q=state:x", "limit=0", "cursor=x")] == ["invalid"] * 3
    assert api.code("POST", "/tasks", json=ADD | {"tags": "one"}) == "invalid"
