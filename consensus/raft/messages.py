"""Defines and validates the messages between nodes. An invalid message is rejected before it is handled.

A message is a dict with a `type` and the fields that `FIELDS` lists for that type. Every Raft message has a term. A
leader also numbers its messages (`number`), and a follower returns that number in its answer (`echo`), so that the
leader can recognize stale answers.

A node that may have lost acknowledged log entries, for example with its disk, must *catch up* with a leader. Until
then, its vote could elect a leader that lacks committed entries. It therefore votes only for a candidate whose pre-vote
*every* member granted. The fields `caught_up`, `only_if_all` and `unanimous` implement this rule.
"""

from __future__ import annotations

from typing import Any

from quorate.consensus.raft.append_check import LogEntry

NUMBER_MAX = 1 << 63  # every integer field must be below this
FIELDS: dict[str, dict[str, type]] = {  # the required fields of each message type
    "append_entries": {  # if it starts at the beginning of the log, it also has the field "voters"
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
        "next_node_idx": int,  # the log index that the follower needs next
        "reset": bool,  # the leader must go back to that index; always the opposite of "success"
        "success": bool,
        "caught_up": bool,  # false while the follower must catch up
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
    # Asks whether the sender would be elected. "round" numbers its attempts, and is returned in the answer.
    # It also has the field "founders" while the sender's log is empty.
    "pre_vote": {"term": int, "round": int, "last_log_index": int, "last_log_term": int},
    # "only_if_all": the sender must catch up, so its grant counts only if all members grant the pre-vote.
    "pre_vote_answer": {"term": int, "round": int, "granted": bool, "only_if_all": bool},
    # "unanimous": all members granted the candidate's pre-vote.
    "request_vote": {"term": int, "last_log_index": int, "last_log_term": int, "unanimous": bool},
    "response_vote": {"term": int},
    "newer_term": {"term": int},  # the answer to a message with an older term
    "timeout_now": {"term": int},  # the leader asks its successor to campaign immediately
    # A proposal for the leader. The optional field "applied" is the proposer's applied index.
    "apply_command": {"command": bytes},
    # Pings are not part of Raft. "at" is the sender's clock, which the pong returns to measure the round trip.
    # "status" is the sender's status, which is opaque here. For "hashes", see `hashes_of`. A ping also has the fields
    # "group" (`group_views.py`) and "candidates", and a pong has "progress" (`quorum_check.py`).
    "ping": {"at": float, "status": bytes, "hashes": list},
    "pong": {"at": float},
    "message": {"data": bytes},  # from `KeyService.send`; Raft only passes it on
}


def validation_error(message: Any) -> str | None:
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


def nodes_of(value: Any) -> tuple[str, ...] | None:
    """Return the sorted addresses in an optional field, or `None` if it is missing or malformed."""
    if isinstance(value, list) and all(type(node) is str for node in value):
        return tuple(sorted(set(value)))
    return None


def progress_of(message: dict[str, Any]) -> dict[str, int] | None:
    """Return the log index of each node that a pong lists, or `None` if the field is missing or malformed."""
    progress = message.get("progress")
    if isinstance(progress, dict) and all(type(node) is str and type(index) is int for node, index in progress.items()):
        return progress
    return None


def hashes_of(message: dict[str, Any]) -> list[tuple[int, bytes]]:
    """Return the well-formed `(log index, state hash)` pairs among a ping's first eight, for comparing replicas."""
    return [
        (entry[0], entry[1])
        for entry in message["hashes"][:8]
        if isinstance(entry, list) and len(entry) == 2 and isinstance(entry[0], int) and isinstance(entry[1], bytes)
    ]
