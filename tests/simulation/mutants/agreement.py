"""Mutants of the agreement on the group's identity and voters. Each function disables one fix; see `registry.py`."""

from __future__ import annotations

from typing import Any

from quorate.consensus.raft import agreement
from quorate.consensus.raft.agreement import Agreement
from quorate.consensus.raft.campaigns import Campaigns
from quorate.consensus.raft.message_handlers import MessageHandlers


def presumed_voters_are_kept() -> None:
    Agreement.learn_voters = lambda self, voters: None  # type: ignore[method-assign]


def any_founders_are_accepted() -> None:
    Campaigns._accepts_founders = lambda self, founders: True  # type: ignore[method-assign]


def identities_are_not_compared() -> None:
    agreement.is_foreign = lambda own, other: False


def overruled_nodes_lead() -> None:
    Agreement.is_overruled = lambda self: False  # type: ignore[method-assign]


def wrong_founders_are_not_repaired() -> None:
    Agreement.must_log_voters = lambda self: False  # type: ignore[method-assign]


def a_former_sole_voter_leads_from_its_past() -> None:
    Campaigns.leader_commit_index = property(lambda self: 0, lambda self, index: None)  # type: ignore[assignment,misc]


def the_first_append_ends_the_catch_up() -> None:
    original = MessageHandlers._append_entries

    def hasty(self: Any, peer: str, message: dict[str, Any]) -> None:
        last_sent = message["prev_index"] + len(message["entries"])
        original(self, peer, {**message, "commit_index": min(message["commit_index"], last_sent)})

    MessageHandlers._append_entries = hasty  # type: ignore[method-assign]
