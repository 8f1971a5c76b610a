"""Constructs the parts through which all others reach Kafka."""

from __future__ import annotations

from functools import partial

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.kafka.writing.producer import PROMPT_LINGER_MS, Producers, TaskProducer
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.recovery.legacy_migration import LegacyMigration
from quorate.cluster.node.recovery.topics_owner import TopicOwnership
from quorate.cluster.node.topics.deletion_audit import DeletionAudit
from quorate.cluster.values.log.topics import all_topics, keyed_topics, owner_topic
from quorate.consensus import SyncMode

FLUSH_S = 2.0  # timeout for flushing the ledger to disk before Kafka offsets are committed


class KafkaParts:
    """The producers and the parts that guard the topics."""

    def __init__(self, local: LocalParts) -> None:
        settings, ledger = local.settings, local.ledger
        kafka, prefix = settings.kafka_access, settings.prefix

        # If the ledger is flushed only periodically, an offset commit must wait until its tasks' outcomes are on disk.
        flushes_periodically = SyncMode(settings.sync) is SyncMode.INTERVAL
        to_disk = partial(ledger.flush_future, timeout_s=FLUSH_S) if flushes_periodically else None
        self.flushes = FlushBarrier(partial(local.alias_repair.flush, to_disk))

        # Notices replaced topics, and collects the problems with Kafka.
        self.watch = watch = TopicWatch(kafka, [*all_topics(prefix), owner_topic(prefix)], local.failed)

        # `name` labels a producer's thread.
        new_producer = partial(TaskProducer, kafka, problems=watch.problems, topics=keyed_topics(prefix))
        prompt = new_producer(acks=settings.acks, name="prompt", linger_ms=PROMPT_LINGER_MS)
        bulk = new_producer(acks=settings.acks, name="tasks", partition_counts_from=prompt)
        durable = new_producer(acks="all", name="results", linger_ms=PROMPT_LINGER_MS)
        self.producers = Producers(prompt, bulk, durable)
        watch.on_replaced += [producer.renew for producer in self.producers]
        watch.on_rotated += [producer.renew for producer in self.producers]

        # Nothing in the topics is read or changed before it is certain that they belong to this cluster.
        self.ownership = TopicOwnership(local, durable, watch)
        self.audit = DeletionAudit(settings, ledger, durable, self.ownership.heartbeat.client, watch)
        self.legacy_migration = LegacyMigration(local, durable)

    def stop_producers(self) -> None:
        for producer in (self.producers.bulk, self.producers.prompt, self.producers.durable):
            producer.stop()
