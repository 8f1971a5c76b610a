"""Nodes authenticate to a Kafka broker with TLS, SASL and ACLs, and explain each failure in one sentence."""

from __future__ import annotations

import json
import logging
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.access import access_check
from quorate.cluster.kafka.access.access_check import Refusals, connect, require_rights
from quorate.cluster.kafka.access.problems import KafkaProblems
from quorate.cluster.kafka.access.rotation import Rotation
from quorate.cluster.kafka.queries.group_offsets import offsets_client
from quorate.cluster.kafka.queries.lag import LagReader, TopicEnds
from quorate.cluster.kafka.queries.record_keys import read_record_keys
from quorate.cluster.kafka.topics.topic_admin import ensure_topics, repair_topics
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.node import Node
from quorate.cluster.node.recovery import topics_owner
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.configuration.kafka_properties import kafka_access
from quorate.cluster.values.errors import SettingsError, TaskDead, Unavailable
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import DeadFilter
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService, make_node_certificate
from tests import commands
from tests.deleted_records import delete_below
from tests.integration.topics import kafka_tokens
from tests.secured_kafka import (
    GUEST,
    GUEST_PASSWORD,
    KEY_PASSWORD,
    PASSWORD,
    USER,
    SecuredKafka,
    token_endpoint,
    write_properties,
)
from tests.timing import assert_fast_once, timed
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

WITHIN_S = 20.0
TOLD_WITHIN_S = 5.0
NODE_WITHIN_S = 90.0
HANDLERS = """
from quorate import Retry, handler

@handler
def add(a, b):
    return a + b

@handler(retry=Retry(max_attempts=1))
def boom():
    raise ValueError("no")
"""


@pytest.fixture(scope="module")
def secured(kafka_parts: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredKafka]:
    made = SecuredKafka(tmp_path_factory.mktemp("secured"))
    try:
        made.start()
        yield made
    finally:
        made.stop()


def access(properties: dict[str, str]) -> KafkaAccess:
    return kafka_access("", None, properties)


LOGINS: dict[str, Callable[[SecuredKafka], dict[str, str]]] = {
    "scram-256": lambda secured: secured.scram(bits=256),
    "scram-512": lambda secured: secured.scram(),
    "plain": lambda secured: secured.plain(),
    "mutual": lambda secured: secured.mutual(),
}


@pytest.mark.parametrize("login", LOGINS)
def test_every_kafka_client_of_a_node_authenticates(secured: SecuredKafka, login: str) -> None:
    # Given
    reached, topic = access(LOGINS[login](secured)), f"every.{login}"
    ensure_topics(reached, [topic])
    repair_topics(reached, [topic])
    require_rights(reached, [topic], [topic])
    # When
    producer = TaskProducer(reached, acks="all", name="test")
    assert producer.produce_many([(topic, bytes(7) + b"\1", b"value")], timeout_s=WITHIN_S) == [None]
    producer.stop()
    # Then
    assert read_record_keys(reached, [topic], timeout_s=WITHIN_S) == [1]
    assert sum(TopicEnds(reached, [topic]).read(WITHIN_S).values()) == 1
    lag = LagReader(reached, topic, [topic])
    assert lag.read(WITHIN_S) == {topic: 1}
    lag.close()
    delete_below(reached, {(topic, number): 0 for number in range(6)})


def test_a_node_authenticates_with_an_oauth_token(secured: SecuredKafka) -> None:
    with token_endpoint() as url:
        reached = access(secured.token(url))
        ensure_topics(reached, ["token"])
        assert sum(TopicEnds(reached, ["token"]).read(WITHIN_S).values()) == 0
        consumer = offsets_client(reached, "token")
        consumer.commit(offsets=[TopicPartition("token", 0, 4)], asynchronous=False)
        consumer.close()
        lag = LagReader(reached, "token", ["token"])
        lag.read(WITHIN_S)
        lag.close()
        assert lag.committed == {("token", 0): 4}
        with pytest.raises(
            SettingsError, match=rf"refused to authenticate the user '{USER}': .*check sasl\.oauthbearer"
        ):
            connect(access(secured.token(url, secret="wrong")), WITHIN_S)


def without(properties: dict[str, str], *names: str) -> dict[str, str]:
    return {name: value for name, value in properties.items() if not name.startswith(names)}


REFUSALS: dict[str, tuple[Callable[[SecuredKafka], dict[str, str]], str]] = {
    "password of scram": (
        lambda secured: secured.scram(password="wrong-one"),
        f"refused to authenticate the user '{USER}': Authentication failed.*; check sasl.username and sasl.password",
    ),
    "password of plain": (
        lambda secured: secured.plain(password="wrong-one"),
        f"refused to authenticate the user '{USER}': Authentication failed.*; check sasl.username and sasl.password",
    ),
    "quoted password": (
        lambda secured: secured.plain(password='"wrong-one"'),
        "refused to authenticate.*; for sasl.password, remove the quotes",
    ),
    "mechanism": (lambda secured: secured.scram() | {"sasl.mechanism": "PLAIN"}, "check sasl.mechanism"),
    "authority": (lambda secured: without(secured.scram(), "ssl.ca"), "is not trusted: check that ssl.ca.location"),
    "client certificate": (
        lambda secured: without(secured.mutual(), "ssl.certificate", "ssl.key"),
        "refused this node's certificate.*check ssl.certificate.location",
    ),
    "password of the key": (lambda secured: secured.mutual() | {"ssl.key.password": "wrong-one"}, "ssl.key.location"),
    "no TLS there": (
        lambda secured: secured.scram() | {"bootstrap.servers": secured.broker.bootstrap},
        "does not use TLS on this port: check security.protocol, which is SASL_SSL",
    ),
    "unknown property": (lambda secured: secured.scram() | {"sasl.pasword": "wrong-one"}, "sasl.pasword"),
}


@pytest.mark.parametrize("wrong", REFUSALS)
def test_a_connection_misconfiguration_is_named_within_seconds(secured: SecuredKafka, wrong: str) -> None:
    properties, said = REFUSALS[wrong]

    def be_refused() -> None:
        with pytest.raises(SettingsError, match=said) as refused:
            connect(access(properties(secured)), WITHIN_S)
        assert "wrong-one" not in str(refused.value)

    assert_fast_once(timed(be_refused), below_s=TOLD_WITHIN_S, tries=4)


def test_an_authentication_failure_at_runtime_is_logged_once(
    secured: SecuredKafka, caplog: pytest.LogCaptureFixture
) -> None:
    producer = TaskProducer(access(secured.scram(password="changed")), acks="all", name="test")
    until(lambda: caplog.records, within_s=WITHIN_S)
    assert producer.produce_many([("any", b"k", b"v")], timeout_s=1.5) != [None]
    producer.stop(0.1)
    [line] = [each.getMessage() for each in caplog.records]
    assert line.startswith("kafka_refuses_this_node why=Kafka at ")


def test_a_refused_login_does_not_switch_off_the_ownership_check(secured: SecuredKafka, tmp_path: Path, caplog) -> None:
    caplog.set_level(logging.DEBUG, topics_owner.__name__)
    [listen], failures = free_addresses(1), []
    properties = secured.scram(password="changed")
    settings = NodeSettings(listen=listen, data_dir=tmp_path, kafka_properties=properties).checked()
    with KeyService(listen, [], tmp_path / "ledger") as ledger:
        context = SimpleNamespace(settings=settings, ledger=ledger, orders=None, others=None, failed=failures.append)
        ownership = topics_owner.TopicOwnership(context, None, TopicWatch(settings.kafka_access))
        thread = WatchedThread("claim", ownership.claim, failures.append, ownership.stopping.set)
        thread.start()
        until(
            lambda: caplog.text.count("refused to authenticate") > 1 or ownership.gate.is_owned.is_set(), "it retries"
        )
        thread.stop()
        ownership.heartbeat.stop()
    assert (ownership.gate.is_owned.is_set(), failures) == (False, [])


def test_a_client_without_a_login_is_pointed_to_the_protocol(
    secured: SecuredKafka, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = secured.broker.address_of("SCRAM")
    refusals = Refusals(KafkaAccess.of(address))
    # The clock jumps to the deadline once the broker has closed the connection, which a busy broker does late.
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + (WITHIN_S if refusals.hung_up else 0.0))
    monkeypatch.setattr(access_check, "Refusals", lambda _: refusals)
    monkeypatch.setattr(access_check, "time", clock)
    with pytest.raises(Unavailable, match=r"and security\.protocol, which is PLAINTEXT"):
        connect(address, WITHIN_S)


def test_a_missing_acl_is_reported_with_advice(secured: SecuredKafka) -> None:
    guest = access(secured.scram(GUEST, GUEST_PASSWORD))
    with pytest.raises(SettingsError, match=f"does not let the user '{GUEST}' create topic guests: allow `create`"):
        ensure_topics(guest, ["guests"])
    rights = [
        AclBinding(
            kind, "guests", ResourcePatternType.LITERAL, f"User:{GUEST}", "*", operation, AclPermissionType.ALLOW
        )
        for kind, operation in (
            (ResourceType.TOPIC, AclOperation.CREATE),
            (ResourceType.TOPIC, AclOperation.READ),
            (ResourceType.TOPIC, AclOperation.WRITE),
            (ResourceType.GROUP, AclOperation.DESCRIBE),
        )
    ]
    for done in secured.admin.create_acls(rights).values():
        done.result(WITHIN_S)
    ensure_topics(guest, ["guests"])
    with pytest.raises(
        SettingsError, match=f"does not let the user '{GUEST}' read 1 groups, for example guests: add an ACL"
    ):
        require_rights(guest, ["guests"], ["guests"])
    lag = LagReader(guest, "others", ["guests"])
    with pytest.raises(Unavailable, match="the backlog cannot be read from Kafka"):
        lag.read(WITHIN_S)
    lag.close()


def test_a_node_works_on_a_secured_broker_and_shows_no_secret(secured: SecuredKafka, tmp_path: Path) -> None:
    # Given
    (tmp_path / "shop.py").write_text(HANDLERS)
    (tmp_path / "password").write_text(PASSWORD)
    properties = without(secured.scram(), "sasl.password") | {"sasl.password.file": str(tmp_path / "password")}
    write_properties(tmp_path / "client.properties", properties)
    up = ("up", "--dir", "here", "--nodes", "1", "--handlers", "shop", "--kafka-config", "client.properties", "--json")
    started = commands.run(*up, cwd=tmp_path)
    try:
        assert started.returncode == 0, started.stderr
        described: dict[str, Any] = json.loads(started.stdout)
        # When
        with Client(described["nodes"][0]["api"]) as client:
            assert client.submit("add", 2, 3).result(WITHIN_S) == 5
            assert client.options(delay_s=1.5).submit("add", 3, 4).result(WITHIN_S) == 7
            dead = client.submit("boom")
            with pytest.raises(TaskDead, match="no"):
                dead.result(WITHIN_S)
            assert [one.key for page in client.dead(DeadFilter()) for one in page.tasks] == [dead.key]
        listed = commands.run("dead", "list", "--dir", "here", cwd=tmp_path)
        assert "boom" in listed.stdout, listed.stderr
        # Then
        process = psutil.Process(described["nodes"][0]["pid"])
        shown = [" ".join(each.cmdline()) for each in (process, *process.children(recursive=True))]
        shown += [file.read_text(errors="replace") for file in (tmp_path / "here").rglob("*") if file.is_file()]
        assert "client.properties" in shown[0]
        assert [text for text in shown if PASSWORD in text or json.dumps(PASSWORD) in text] == []
    finally:
        commands.run("down", "--dir", "here", cwd=tmp_path)


def test_a_node_with_a_wrong_password_ends_with_one_sentence(secured: SecuredKafka, tmp_path: Path) -> None:
    write_properties(tmp_path / "client.properties", secured.scram(password=KEY_PASSWORD))
    [address] = free_addresses(1)
    ended = commands.run(
        *("node", "--listen", address, "--data-dir", "data", "--kafka-config", "client.properties"),
        *("--handlers", "quorate.cluster.local.demo_handlers"),
        cwd=tmp_path,
    )
    assert ended.returncode == 2, ended.stderr
    assert f"refused to authenticate the user '{USER}'" in ended.stderr.splitlines()[-1]
    assert KEY_PASSWORD not in ended.stderr


@contextmanager
def running_node(properties: dict[str, str], folder: Path, prefix: str) -> Iterator[Node]:
    (listen, api), handlers = free_addresses(2), ("tests.integration.guarantees.result_handlers",)
    node = Node(
        NodeSettings(
            listen=listen,
            api=api,
            kafka_properties=properties,
            prefix=prefix,
            handlers=handlers,
            data_dir=folder / "node",
        )
    )
    try:
        node.start()
        until(lambda: node.view().ready, "the node is ready", NODE_WITHIN_S)
        yield node
    finally:
        node.stop(0.0)
    assert node.failure is None


def assert_runs_task(node: Node, **options: Any) -> None:
    [answer] = node.submit([new_task("doubled", [2], **options)], timeout_s=NODE_WITHIN_S)
    assert answer.error is None

    def has_result() -> bool:
        return node.status([answer.key], with_result=True, timeout_s=WITHIN_S)[0].result is not None

    until(has_result, "the result is read", NODE_WITHIN_S)


def with_function(secured: SecuredKafka, name: str) -> dict[str, str]:
    function = {"sasl.oauthbearer.token.function": f"{kafka_tokens.__name__}:{name}"}
    return without(secured.token(""), "sasl.oauthbearer") | function


@pytest.mark.timeout(240)
def test_a_node_gets_its_tokens_from_a_function(secured: SecuredKafka, tmp_path: Path) -> None:
    with running_node(with_function(secured, "in_milliseconds"), tmp_path, "function") as node:
        assert_runs_task(node, delay_s=1.5)
        count = len(kafka_tokens.issued)
        until(lambda: len(kafka_tokens.issued) > count, "the token is renewed", NODE_WITHIN_S)


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("failing", r"raised PermissionError at .*kafka_tokens\.py"),
        ("without_expiry", "must return a bearer token and its expiry"),
        ("missing", "cannot be imported"),
    ],
)
def test_a_faulty_token_function_is_named_without_its_secrets(
    secured: SecuredKafka, name: str, said: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(SettingsError, match=f"{name} {said}") as refused:
        connect(access(with_function(secured, name)), WITHIN_S)
    assert "hunter2" not in f"{refused.value} {caplog.text}"


def test_a_changed_certificate_is_adopted_only_once_kafka_accepts_it(secured: SecuredKafka, tmp_path: Path) -> None:
    properties = without(secured.mutual(), "ssl.key.password")
    files = {"ssl.certificate.location": tmp_path / "tls.crt", "ssl.key.location": tmp_path / "tls.key"}
    first, second = (make_node_certificate(secured.folder, f"127.0.0.1:{port}") for port in (3, 4))
    shutil.copy(first.certificate, tmp_path / "tls.crt")
    shutil.copy(first.key, tmp_path / "tls.key")
    reached, renewals = access(properties | {name: str(path) for name, path in files.items()}), list[bool]()
    rotation = Rotation(reached, KafkaProblems(reached))
    rotation.on_rotated.append(lambda: renewals.append(True))

    rotation.check("any")
    shutil.copy(second.certificate, tmp_path / "tls.crt")
    rotation.check("any")
    assert not renewals, "the key does not match the certificate yet"
    shutil.copy(second.key, tmp_path / "tls.key")
    until(lambda: rotation.check("any") or renewals, "the new files are adopted", NODE_WITHIN_S)
    rotation.check("any")
    assert renewals == [True]


@pytest.mark.timeout(300)
def test_a_refused_node_is_unready_until_its_password_file_is_updated(secured: SecuredKafka, tmp_path: Path) -> None:
    def set_password(password: str) -> None:
        info = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
        change = UserScramCredentialUpsertion(USER, info, password.encode())
        [done] = secured.admin.alter_user_scram_credentials([change]).values()
        done.result(NODE_WITHIN_S)

    file = tmp_path / "password"
    file.write_text(PASSWORD)
    properties = without(secured.scram(bits=256), "sasl.password") | {"sasl.password.file": str(file)}
    with running_node(properties, tmp_path, "rotated") as node:
        set_password("second")
        try:
            secured.broker.kill()  # open connections would keep working
            secured.broker.start(NODE_WITHIN_S)
            until(lambda: "refused to authenticate" in node.why_not_ready(), "the node is unready", NODE_WITHIN_S)

            file.write_text("second")
            until(lambda: not node.why_not_ready(), "the node is ready", NODE_WITHIN_S)
            assert_runs_task(node, delay_s=1.5)
        finally:
            set_password(PASSWORD)
