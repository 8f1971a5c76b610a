"""Carries out the steps of a rollout. It keeps no state of its own, so it can be restarted or run twice."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from quorate.cluster.client.client import Client
from quorate.cluster.kubernetes.api import StatefulSet
from quorate.cluster.kubernetes.rollout import is_finished, next_step, shows_quorum
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.cluster.values.views import MemberView

ASK_S = 3.0  # for each node's answer

_log = logging.getLogger(__name__)


class Updater:
    """Replaces the outdated pods of `voters`. `addresses` are those of their API."""

    def __init__(self, voters: StatefulSet, addresses: Sequence[str]) -> None:
        self._voters = voters
        self._addresses = addresses
        self._has_finished = False
        self._waits_for = "it is starting"

    def why_not_ready(self) -> str:
        """Return what the first rollout since this start waits for, or "". `helm --wait` ends when it has finished."""
        return "" if self._has_finished else self._waits_for

    def step(self) -> None:
        """Replace the pods that can be replaced now, and log any change of the state."""
        try:
            waits_for = self._replace_pods()
        except Unavailable as error:
            waits_for = str(error)
        if waits_for and waits_for != self._waits_for:
            _log.info("rollout_waits why=%s", waits_for)
        elif self._waits_for and not waits_for:
            _log.info("rollout_finished")
        self._has_finished |= not waits_for
        self._waits_for = waits_for

    def _replace_pods(self) -> str:
        """Return what the rollout waits for afterward, or "" if it has finished."""
        pods, replicas = self._voters.read()
        if is_finished(pods, replicas):
            return ""
        members, trouble = list[MemberView](), ""
        if any(pod.is_outdated for pod in pods):
            members, trouble = self._members()
            pods, replicas = self._voters.read()  # again, because asking the nodes can take seconds
        step = next_step(pods, replicas, members)
        for pod in step.replace:
            self._voters.replace(pod)
            _log.info("pod_replaced pod=%s why=%s%s", pod.name, step.why, trouble)
        return f"{', '.join(pod.name for pod in step.replace)} was removed" if step.replace else step.why + trouble

    def _members(self) -> tuple[list[MemberView], str]:
        """Return the Raft group, if possible as seen by a node that has a quorum, or else a clause that says why not."""
        members, trouble = list[MemberView](), ""
        for address in self._addresses:
            try:
                with Client(address, timeout_s=ASK_S) as client:  # a new client reads a renewed CA
                    members = client.members()
            except QuorateError as error:
                trouble = f" (no voter could be asked: {error})"
            if shows_quorum(members):
                break
        return members, "" if members else trouble
