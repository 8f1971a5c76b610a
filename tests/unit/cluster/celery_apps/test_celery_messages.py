"""How the transport for the real Celery reads its settings and priorities."""

from __future__ import annotations

import time
import uuid
from datetime import UTC, datetime

import kombu
import pytest

from quorate import SettingsError
from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.mailbox import Binding, Mailbox, broadcast_of
from quorate.cluster.celery_apps.messages import pack, priority_of, task_of, unpack
from quorate.cluster.cli.failures.task_text import decoded_arguments
from quorate.cluster.client.submitting.json_tasks import call_text
from quorate.executor import decode_arguments, encode_arguments


@pytest.mark.parametrize(
    ("default", "options", "priorities"),
    [
        (None, {"zero_is_highest": False}, "nnnnnhhhhh"),
        (3, {"zero_is_highest": False}, "lllnhhhhhh"),
        (None, {"priority_steps": [0, 5]}, "nnnnnlllll"),
        (5, {"zero_is_highest": True}, "hhhhhnllll"),
        (5, {"queue_order_strategy": "priority", "zero_is_highest": False}, "lllllnhhhh"),
    ],
)
def test_the_default_priority_is_normal_and_no_order_is_reversed(default, options, priorities):
    is_zero_highest = Broker.of(kombu.Connection("quorate://", transport_options=options)).is_zero_highest
    assert (
        "".join(priority_of(number, default, is_zero_highest=is_zero_highest)[0] for number in range(10)) == priorities
    )


@pytest.mark.parametrize(("default", "number"), [(None, 1), (None, 9), (5, 0)])
def test_a_priority_is_refused_unless_its_order_is_stated(default, number):
    unknown = Broker.of(kombu.Connection("quorate://", transport_options={"visibility_timeout": 5})).is_zero_highest
    assert priority_of(default or 0, default, is_zero_highest=unknown) == "normal"
    with pytest.raises(SettingsError, match="add 'zero_is_highest' to broker_transport_options"):
        priority_of(number, default, is_zero_highest=unknown)


@pytest.mark.parametrize(
    ("url", "addresses"),
    [("quorate://", ""), ("quorate://a:1,b:2", "a:1,b:2"), ("quorate://a:1//", "a:1"), ("quorate://own:1,b:2", "")],
)
def test_kombu_knows_the_scheme_and_a_worker_prefers_its_own_node(url, addresses, monkeypatch):
    monkeypatch.setenv("QUORATE_OWN_API", "own:1")
    assert kombu.Connection(url).transport.broker.addresses == addresses


def test_a_message_keeps_all_but_the_properties_that_are_not_json():
    kept = {"user": uuid.uuid4(), "priority": 3}
    message = {"body": b"\x80\xff", "headers": {"task": "add", "id": "7"}, "properties": kept}
    assert unpack(pack(message | {"properties": kept | {"request": object()}})) == message


def test_credentials_in_the_url_are_refused_and_never_shown():
    connection = kombu.Connection("quorate://ann:secret@a:1")
    with pytest.raises(SettingsError, match="set QUORATE_TOKEN") as raised:
        connection.connect()
    assert "secret" not in f"{raised.value} {connection.as_uri()} {connection!r}"


def test_operators_see_only_the_descriptions_of_a_task_and_of_its_dead_letter_hook():
    headers = {"task": "log_in", "id": "7", "argsrepr": "(***)"}
    arguments = task_of("celery", {"body": '[["hunter2"], {}, {}]', "headers": headers, "properties": {}}).arguments
    for each in (arguments, encode_arguments([1, *decode_arguments(arguments), "an error"], {})):
        for shown in (call_text(each), str(decoded_arguments(each))):
            assert "(***)" in shown
            assert "hunter2" not in shown


def task_with(**headers):
    return task_of("celery", {"body": "", "headers": {"task": "add", "id": "7", **headers}, "properties": {}})


@pytest.mark.parametrize("zone", ["America/New_York", "Asia/Tokyo"])
def test_an_eta_without_a_zone_is_in_utc_and_keeps_its_priority(zone):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        task = task_with(eta="2030-01-01T12:00:00")
    time.tzset()
    assert (task.at_ms, task.when_due) == (datetime(2030, 1, 1, 12, tzinfo=UTC).timestamp() * 1000, "requeue")


def test_an_invalid_eta_is_left_to_the_worker():
    assert task_with(eta="tomorrow").at_ms == 0


@pytest.mark.parametrize("task_id", ["cut \ud83d", "long" * 100])
def test_no_description_for_operators_rejects_a_message(task_id):
    task = task_with(id=task_id, argsrepr="('caf\udce9',)")
    described, kwargs = decode_arguments(task.arguments)
    assert (described[0], len(task.alias.encode())) == ("('caf?',)", 64)
    assert unpack(kwargs["celery_message"])["headers"]["id"] == task_id


def test_a_broadcast_that_arrives_from_two_nodes_is_delivered_once():
    mailbox = Mailbox(broker := Broker.of(kombu.Connection("quorate://a:1/2")))
    mailbox._bindings, mailbox.consumed = [Binding("queue", "celeryev", "", lambda key: True)], {"queue"}
    route = {"exchange": "celeryev", "routing_key": ""}
    messages = [{"body": "grow", "properties": {"delivery_tag": tag, "delivery_info": route}} for tag in "aba"]
    mailbox._add([broadcast_of(broker, each) for each in messages])
    assert [message["properties"]["delivery_tag"] for _, message in iter(mailbox.take, None)] == ["a", "b"]
