"""Task logs across workers, a killed voter, a restart of every node, a missing topic, and nodes of 0.7."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import suppress
from itertools import islice

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from quorate import Client, Refused, TaskState
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.values.log.topics import logs_topic
from quorate.executor import LogKind
from tests.chaos.upgrades.versioned_node import VersionedNode, shared_release, start_command
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ["tests.integration.task_logs.log_handlers"]
RETRIED = "--- attempt 1 on worker1: failed ---\nFAILED\n--- attempt 2 on worker2: done ---\nPAID\n"
PRINTER = "from quorate import handler\n\n@handler\ndef say(text):\n    print(text)\n"
OLD_CLIENT = "import sys, quorate; print(quorate.Client(sys.argv[1]).output(int(sys.argv[2])).text, end='')"


def test_every_node_has_each_attempt_and_a_follower_misses_nothing_when_voters_die(clusters, tmp_path):
    cluster = clusters.plan(3, HANDLERS, handlers_on="workers")
    cluster.up(2 * WITHIN_S)
    client, first = cluster.client, cluster.start_worker()
    cluster.until_workers(1)

    paid = client.submit("pay_at_second_try", after_s=3600)
    until(lambda: paid.status().due_ms and paid.status().state is TaskState.RETRYING, "the first attempt has failed")
    first.terminate()
    first.wait()
    cluster.start_worker()
    client.run_now([paid.key])
    assert paid.result(WITHIN_S) == "paid"
    assert [cluster.connect(api).output(paid.key).text for api in cluster.apis] == [RETRIED] * 3

    # The voter that dies both hosts the worker and serves the follower.
    counting = client.submit("emit_numbers", str(tmp_path / "gate"))
    [host] = until(lambda: [each.node for each in client.workers() if each.name == "worker2" and each.node])
    at = cluster.names.index(host)
    follower = cluster.connect(",".join(cluster.apis[at:] + cluster.apis[:at]))
    entries = follower.log(counting.key, follow=True, timeout_s=2 * WITHIN_S)
    seen = list(islice(entries, 150))  # by then, the run is claimed
    cluster.kill(host)
    seen += islice(entries, 150)
    (tmp_path / "gate").touch()
    seen += entries
    assert [each.value for each in seen[:-1]] == list(range(counting.result(WITHIN_S)))
    assert (seen[-1].kind, len({each.run for each in seen})) == (LogKind.END, 1)

    for name in set(cluster.names) - {host}:
        cluster.kill(name)
    cluster.up(2 * WITHIN_S)
    for reader in map(cluster.connect, cluster.apis):
        assert reader.output(paid.key).text == RETRIED
        assert list(reader.log(counting.key, after=seen[9].cursor)) == seen[10:]


def test_tasks_finish_without_the_logs_topic_and_logs_return_with_it(clusters, kafka):
    cluster = clusters.start(1, HANDLERS)
    client, admin, topic = cluster.client, AdminClient({"bootstrap.servers": kafka}), logs_topic(cluster.prefix)
    assert list(client.submit("tell").log(follow=True, timeout_s=WITHIN_S))
    admin.delete_topics([topic])[topic].result(WITHIN_S)
    until(lambda: f"no topic {topic}" in list(client.log_pages(client.submit("silent").key))[-1].note, "it is missed")
    assert client.submit("pay_at_second_try").result(WITHIN_S) == "paid"
    admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(WITHIN_S)
    until(
        lambda: client.submit("pay_at_second_try").result(WITHIN_S) and list(client.submit("tell").log(follow=True)),
        "logs return",
    )


def test_output_is_available_with_nodes_workers_and_clients_of_0_7(kafka, topic_prefix, tmp_path, request):
    released, addresses = shared_release("0.7"), free_addresses(4)
    (tmp_path / "rolling.py").write_text(PRINTER.replace("say", "unused"))
    (tmp_path / "printer.py").write_text(PRINTER)
    options = ["--peers", ",".join(addresses[:2]), "--kafka", kafka, "--prefix", topic_prefix]
    old, new = (
        VersionedNode(tmp_path / name, released, addresses[at], addresses[2 + at], options, tmp_path)
        for at, name in enumerate(("old", "new"))
    )
    for node in (old, new):
        request.addfinalizer(node.kill)
        node.start("0.7")

    def say_on_worker(client, version, host):
        words = ["worker", "--api", host.api, "--name", f"on-{host.name}", "--handlers", "printer", "--slots", "1"]
        worker = start_command(version, released, words, tmp_path / "worker.log", tmp_path)
        request.addfinalizer(worker.kill)
        until(lambda: any(each.ready and each.name == f"on-{host.name}" for each in client.workers()), "it connects")
        task = until(lambda: submitted(client, version), "the handler is known")
        task.wait(WITHIN_S)
        worker.terminate()
        worker.wait()
        return task

    with Client(f"{old.api},{new.api}", timeout_s=WITHIN_S) as client:
        until(lambda: sum(view.ready for view in client.nodes()) == 2, "both nodes are ready")
        new.stop()
        new.start("today")
        on_new_host = say_on_worker(client, "0.7", new)
        assert [each.text for each in on_new_host.log(follow=True, timeout_s=WITHIN_S)] == ["0.7\n", "done"]
        assert client.output(say_on_worker(client, "today", old).key).text == "today\n"
    command = [sys.executable, "-c", OLD_CLIENT, new.api, str(on_new_host.key)]
    assert subprocess.check_output(command, cwd=released, env=os.environ | {"PYTHONPATH": str(released)}) == b"0.7\n"


def submitted(client, text):
    with suppress(Refused):
        return client.submit("say", text)
    return None
