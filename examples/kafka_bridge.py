"""Submit one task for each record of a Kafka topic, in order per record key. See examples/README.md.

Usage: python kafka_bridge.py TOPIC HANDLER bootstrap.servers=HOST:PORT [CONSUMER_PROPERTY=VALUE ...]
The nodes must load this module too, and $QUORATE_API has their addresses.
"""

import logging
import signal
import sys
from contextlib import closing
from dataclasses import replace
from hashlib import sha256

from confluent_kafka import Consumer, KafkaError, KafkaException, Message

from quorate import Client, NewTask, Refused, Unavailable, handler, new_task

BATCH_RECORDS = 500
BATCH_WAIT_S, RETRY_S = 0.1, 1.0
WINDOW_S = 3600.0  # must exceed the time from a record's submit to the commit of its offset, including any outage


@handler(retry=None)
def record_too_large(topic: str, partition: int, offset: int) -> None:
    raise ValueError(f"the record at offset {offset} of {topic}, partition {partition}, is too large for a task")


def task_for(record: Message, handler_name: str) -> NewTask:
    position, key = (record.topic(), record.partition(), record.offset()), record.key()
    prefix = f"{handler_name}:{record.topic()}"
    # A recreated topic repeats the offsets, but not their timestamps.
    unique = f"{prefix}:{record.partition()}:{record.offset()}:{record.timestamp()[1]}"
    order_key = "" if key is None else f"{prefix}:{sha256(key).hexdigest()}"
    try:
        task = new_task(handler_name, [*position, key, record.value()])
    except Refused:  # with these argument types, only the size can be the reason
        task = new_task("record_too_large", position)
    return replace(task, unique=unique, unique_for_s=WINDOW_S, order_key=order_key)


def submit(client: Client, tasks: list[NewTask]) -> list[NewTask]:
    """Return the tasks to submit again, in order. After a refusal, the cluster refuses the rest of that order key."""
    try:
        answers = client.submit_tasks(tasks)
    except Unavailable as error:
        logging.warning("%d records are waiting: %s", len(tasks), error)
        return tasks
    failed = [(task, answer) for task, answer in zip(tasks, answers, strict=True) if answer.error]
    if failed:
        logging.warning("%d records are waiting: %s", len(failed), failed[0][1].error)
    return [replace(task, key=answer.key) for task, answer in failed]


def commit(consumer: Consumer) -> None:
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:  # after a rebalance, the new owner repeats the submits, which are deduplicated
        if error.args[0].code() != KafkaError._NO_OFFSET:
            logging.warning("The offsets were not committed: %s", error)


def forward(consumer: Consumer, client: Client, handler_name: str) -> None:
    pending: list[NewTask] = []
    while True:
        for record in consumer.consume(BATCH_RECORDS, RETRY_S if pending else BATCH_WAIT_S):
            if (error := record.error()) is None:
                pending.append(task_for(record, handler_name))
            elif error.fatal():
                raise KafkaException(error)
            else:
                logging.warning("Kafka reports: %s", error.str())
        pending = submit(client, pending) if pending else []
        if pending:
            consumer.pause(consumer.assignment())  # a paused consumer keeps polling, and so stays in its group
        else:
            commit(consumer)
            consumer.resume(consumer.assignment())


def main(topic: str, handler_name: str, *properties: str) -> None:
    defaults = {"group.id": f"{topic}-{handler_name}", "auto.offset.reset": "earliest", "session.timeout.ms": "10000"}
    chosen = dict(one.split("=", 1) for one in properties)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with Client() as client, closing(Consumer(defaults | chosen | {"enable.auto.commit": "false"})) as consumer:
        consumer.subscribe([topic])
        forward(consumer, client, handler_name)


if __name__ == "__main__":
    main(*sys.argv[1:])
