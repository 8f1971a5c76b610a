"""The garbage collector does not destroy Kafka clients. The program runs in a subprocess, because a failure aborts."""

import subprocess
import sys

# The token callback runs on the client's own background thread, as do the callbacks of an admin client's futures.
PROGRAM = """
import gc, threading, time
import psutil
from quorate.cluster.kafka.access.clients import new_admin, new_consumer, new_producer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from tests.mock_kafka import MockKafka
from tests.waiting import until

def abandon(create, is_cycle):
    holder, is_created, is_dropped = [], threading.Event(), threading.Event()

    def token(_):
        if is_created.is_set():
            garbage = holder[:]
            holder.clear()
            if is_cycle:
                garbage.append(garbage)
            del garbage
            gc.collect()
            is_dropped.set()
        return "token", time.time() + (3600 if is_dropped.is_set() else 1.5)

    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "oauth_cb": token, "log_level": 0}
    holder.append(create(login))
    is_created.set()
    is_dropped.wait()

def busy_producer(login):
    producer = new_producer(kafka, login)
    producer.produce("topic", b"never delivered")
    return producer

gc.disable()
with MockKafka() as broker:
    kafka, before = KafkaAccess.of(broker.address), psutil.Process().num_threads()
    kinds = lambda login: new_admin(kafka, login), lambda login: new_consumer(kafka, "group", login), busy_producer
    threads = [threading.Thread(target=abandon, args=(kind, is_cycle)) for kind in kinds for is_cycle in (False, True)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    until(lambda: gc.collect() >= 0 and psutil.Process().num_threads() <= before, "all clients are closed")
"""


def test_a_client_that_is_dropped_on_its_own_thread_is_closed_without_an_abort() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
