"""Defines and validates the messages between nodes. An invalid message is rejected before it is handled.

Every Raft message has the sender's term. A leader's messages also have a `number`, which the answer returns as `echo`
(see `replication.py`).
"""

from __future__ import annotations

from typing import Any

from quorate.consensus.raft.append_check import LogEntry

NUMBER_MAX = 1 << 63
FIELDS: dict[str, dict[str, type]] = {  # the required fields of each message type
    "append_entries": {
        "term": int,
        "number": int,
        "commit_index": int,
        "prev_index": int,
        "prev_term": int,
        "entries": list,
        "quiet": bool,  # the message only updates the commit index and needs no answer
    },
    "next_node_idx": {  # the answer to an append
        "term": int,
        "echo": int,
        "next_node_idx": int,
        "reset": bool,
        "success": bool,
        "caught_up": bool,  # the sender has everything that it may ever have acknowledged
    },
    "snapshot_chunk": {
        "term": int,
        "number": int,
        "index": int,
        "snapshot_term": int,
        "size": int,
        "sha256": bytes,
        "offset": int,
        "data": bytes,
    },
    "snapshot_ack": {"term": int, "echo": int, "index": int, "offset": int},
    "pre_vote": {"term": int, "round": int, "last_log_index": int, "last_log_term": int},
    "pre_vote_answer": {"term": int, "round": int, "granted": bool, "only_if_all": bool},
    "request_vote": {"term": int, "last_log_index": int, "last_log_term": int, "unanimous": bool},
    "response_vote": {"term": int},
    "newer_term": {"term": int},  # the answer to a message with an older term
    "timeout_now": {"term": int},  # the leader asks its successor to campaign immediately
    "apply_command": {"command": bytes},  # a proposal for the leader; versions after 0.1 also send "applied"
    "ping": {"at": float, "status": bytes, "hashes": list},
    "pong": {"at": float},
    "message": {"data": bytes},  # from `KeyService.send`; Raft only passes it on
}


def fault(message: Any) -> str | None:
    """Return the reason why `message` is invalid, or `None` if it is valid."""
    if not isinstance(message, dict):
        return "is not a map"
    message_type = message.get("type")
    fields = FIELDS.get(message_type) if isinstance(message_type, str) else None
    if fields is None:
        return f"has the unknown type {str(message_type)[:40]!r}"
    for name, field_type in fields.items():
        value = message.get(name)
        if type(value) is not field_type:
            return f"{message['type']} has no {field_type.__name__} {name!r}"
        if isinstance(value, int) and not 0 <= value < NUMBER_MAX:
            return f"{message['type']} has {name!r} out of range"
    return None


def entries_of(message: dict[str, Any]) -> list[LogEntry] | None:
    """Return the entries of an append as tuples, or `None` if they are malformed or do not follow `prev_index`."""
    entries: list[LogEntry] = []
    expected = message["prev_index"]
    for entry in message["entries"]:
        expected += 1
        match entry:
            case (bytes(command), int(index), int(term)) if index == expected and 0 <= term <= message["term"]:
                entries.append((command, index, term))
            case _:
                return None
    return entries


def hashes_of(message: dict[str, Any]) -> list[tuple[int, bytes]]:
    """Return the well-formed `(log index, state hash)` pairs among a ping's first eight, for comparing replicas."""
    return [
        (entry[0], entry[1])
        for entry in message["hashes"][:8]
        if isinstance(entry, list) and len(entry) == 2 and isinstance(entry[0], int) and isinstance(entry[1], bytes)
    ]
