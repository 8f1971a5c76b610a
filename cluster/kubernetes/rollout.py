"""Decides which outdated pods of the voters' StatefulSet to replace next.

A pod is *outdated* if it was created from an earlier pod template, and otherwise *current*. Kubernetes' readiness alone
is not enough to decide: a node that is cut off from its peers stays ready, and one that Kafka refuses still votes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from quorate.cluster.values.views import MemberView

SETTLED_S = 5.0  # a current pod must have been ready for this long, so that an image that crashes early stops a rollout
BROKEN_S = 30.0  # a pod that has been unready for this long is not merely restarting


@dataclass(frozen=True, slots=True, kw_only=True)
class Pod:
    """One pod of the StatefulSet.

    Attributes:
        unchanged_s: How long it has been ready, or unready.
        running_s: How long its containers have been running since their last start, or 0 if one is not running.
    """

    name: str
    uid: str
    is_outdated: bool
    is_ready: bool
    is_terminating: bool
    unchanged_s: float
    running_s: float


@dataclass(frozen=True, slots=True)
class Step:
    """The pods to replace now, and the reason for that or for waiting."""

    replace: Sequence[Pod]
    why: str


def is_finished(pods: Sequence[Pod], replicas: int) -> bool:
    """Return whether all pods exist, and are current and ready."""
    return len(pods) == replicas and all(pod.is_ready and not (pod.is_outdated or pod.is_terminating) for pod in pods)


def shows_quorum(members: Sequence[MemberView]) -> bool:
    """Return whether the node with this view of the Raft group is connected to the leader and to a quorum."""
    voters = [member for member in members if not member.without_vote]
    connected = [voter for voter in voters if voter.connected]
    return any(voter.is_leader for voter in connected) and 2 * len(connected) > len(voters)


def next_step(pods: Sequence[Pod], replicas: int, members: Sequence[MemberView]) -> Step:
    """Return the next step. `members` is the Raft group as one node sees it, and is empty if no node has answered."""
    outdated = [pod for pod in pods if pod.is_outdated and not pod.is_terminating]
    if not outdated:
        return Step((), "waiting for the new pods to become ready")
    voters = [member for member in members if not member.without_vote]
    connected = {_pod_name(voter) for voter in voters if voter.connected}
    leader = next((_pod_name(voter) for voter in voters if voter.is_leader), None)
    if shows_quorum(members):
        if down := [pod for pod in outdated if not pod.is_ready and pod.name not in connected]:
            return Step(down, "it is not ready, and the cluster has a quorum without it")
    elif members or not all(pod.is_ready for pod in pods):
        return _without_quorum(pods, outdated)
    # If no node answers although all pods are ready, as after a change of the tokens, readiness alone has to decide.
    chosen = min(reversed(outdated), key=lambda pod: (pod.name in connected, pod.is_ready, pod.name == leader))
    if absent := sorted({_pod_name(voter) for voter in voters} - connected - {chosen.name}):
        return Step((), f"waiting for {', '.join(absent)} to connect to the other voters")
    if len(pods) < replicas or any(pod.is_terminating for pod in pods):
        return Step((), "waiting for a deleted pod to be replaced")
    if unsettled := [pod.name for pod in pods if not pod.is_outdated and not _has_settled(pod)]:
        return Step((), f"waiting for {', '.join(unsettled)} to be ready for {SETTLED_S:g} s")
    return Step([chosen], "all other voters are up")


def _without_quorum(pods: Sequence[Pod], outdated: Sequence[Pod]) -> Step:
    """Replace all broken pods together, because no new pod becomes ready before a quorum runs."""
    if failing := [pod.name for pod in pods if not pod.is_outdated and not pod.is_ready and pod.running_s < BROKEN_S]:
        return Step((), f"no quorum was found; waiting for {', '.join(failing)} to show that the new template works")
    if broken := [pod for pod in outdated if not pod.is_ready and pod.unchanged_s >= BROKEN_S]:
        return Step(broken, f"no quorum was found, and it has not been ready for {BROKEN_S:g} s")
    return Step((), "waiting for a quorum")


def _has_settled(pod: Pod) -> bool:
    return pod.is_ready and pod.unchanged_s >= SETTLED_S


def _pod_name(member: MemberView) -> str:
    """Return the pod of a node, whose `--listen` address starts with the pod's name."""
    return member.node.rpartition(":")[0].partition(".")[0]
