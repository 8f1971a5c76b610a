"""The updater's decisions, in single states and in whole rollouts with faults."""

from dataclasses import dataclass, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.kubernetes.rollout import BROKEN_S, Pod, is_finished, next_step
from quorate.cluster.values.views import MemberView

UP = Pod(name="", uid="", is_outdated=True, is_ready=True, is_terminating=False, unchanged_s=600, running_s=600)
UNREADY = replace(UP, is_ready=False)
NEW = replace(UP, is_outdated=False)
NEW_AND_CRASHING = replace(NEW, is_ready=False, running_s=0)


def member(number, state):
    """`state` is L for the leader, c for connected, - for disconnected or n for non-voting."""
    address = f"q-{number}.q.shop.svc:7000"
    return MemberView(node=address, is_leader=state == "L", connected=state != "-", without_vote=state == "n")


def replaced(pods, group):
    """Return the numbers of the pods to replace. `group` has the state of each member, or is empty."""
    named = [replace(pod, name=f"q-{number}") for number, pod in enumerate(pods) if pod]
    members = [member(number, state) for number, state in enumerate(group)]
    return [int(pod.name[2:]) for pod in next_step(named, len(pods), members).replace]


@pytest.mark.parametrize(
    ("pods", "group", "expected"),
    [
        pytest.param([UP, UP, UP], "ccL", [1], id="followers go first"),
        pytest.param([NEW, NEW, UP], "ccL", [2], id="the leader goes last"),
        pytest.param([UP], "L", [0], id="a single voter"),
        pytest.param([UNREADY, UP, UP], "-cL", [0], id="a voter that is down goes first"),
        pytest.param([UP, UP, UP], "-cL", [0], id="so does one that is ready but cut off"),
        pytest.param([NEW, UP, UP], "-cL", [], id="a voter that stays cut off blocks the others"),
        pytest.param([replace(UNREADY, is_terminating=True), UP, UP], "ccL", [], id="a pod is terminating"),
        pytest.param([None, UP, UP], "ccL", [], id="a pod is missing"),
        pytest.param([UP, UP, replace(NEW, unchanged_s=1)], "Lcc", [], id="the last pod has only just become ready"),
        pytest.param([UP, UP, NEW_AND_CRASHING], "Lc-", [], id="the new image is broken"),
        pytest.param([UP, UNREADY, NEW_AND_CRASHING], "Lc-", [], id="an unready voter still holds the quorum"),
        pytest.param([UP, UNREADY, NEW_AND_CRASHING], "c--", [], id="a broken image does not spread in an outage"),
        pytest.param([UNREADY] * 3, "Lcc", [2], id="unready voters that still vote go one at a time"),
        pytest.param([UNREADY] * 3, "", [0, 1, 2], id="all were broken"),
        pytest.param([replace(UNREADY, unchanged_s=5)] * 3, "", [], id="all are restarting"),
        pytest.param([UNREADY, UNREADY, replace(NEW, is_ready=False)], "--c", [0, 1], id="a new pod awaits a quorum"),
        pytest.param([UP, UP, UP], "ccc", [], id="an election"),
        pytest.param([UP, UP, UP], "", [2], id="the voters do not know the updater's token yet"),
        pytest.param([UP, UP, UP, UP], "Lccn", [3], id="a non-voting node"),
    ],
)
def test_the_next_pods(pods, group, expected):
    assert replaced(pods, group) == expected


@dataclass
class Voter:
    """`template` is a number, and negative for a broken one. A voter votes as soon as it runs."""

    template: int
    is_machine_up: bool = True
    is_terminating: bool = False
    age_s: float = 600

    @property
    def runs(self):
        return self.is_machine_up and self.template >= 0 and not self.is_terminating


def has_quorum(voters):
    return 2 * sum(voter.runs for voter in voters) > len(voters)


def update(voters, template):
    """Let the updater take one step, and return whether it has nothing left to do."""
    running = [number for number, voter in enumerate(voters) if voter.runs]
    pods = [
        Pod(
            name=f"q-{number}",
            uid="",
            is_outdated=voter.template != template,
            is_ready=voter.runs and has_quorum(voters),
            is_terminating=voter.is_terminating,
            unchanged_s=voter.age_s,
            running_s=voter.age_s * voter.runs,
        )
        for number, voter in enumerate(voters)
    ]
    leader = running[-1] if has_quorum(voters) else None
    members = [member(n, "L" if n == leader else "c" if n in running else "-") for n in range(len(voters))]
    for pod in next_step(pods, len(voters), members if running else []).replace:
        voters[pods.index(pod)].is_terminating = True
    return is_finished(pods, len(voters))


def pass_time(voters, template):
    for number, voter in enumerate(voters):
        voter.age_s += BROKEN_S
        if voter.is_terminating and voter.is_machine_up:
            voters[number] = Voter(template, age_s=0)


EVENTS = st.sampled_from(["time", "update", "update", "good image", "broken image"]) | st.integers(0, 6)


@given(count=st.sampled_from([3, 5, 7]), first=st.sampled_from([0, -1]), events=st.lists(EVENTS, max_size=60))
def test_no_step_costs_the_quorum_and_a_good_image_always_finishes(count, first, events):
    voters, template = [Voter(first) for _ in range(count)], first
    for serial, event in enumerate(events, 2):
        if event == "update":
            had_quorum = has_quorum(voters)
            update(voters, template)
            assert has_quorum(voters) >= had_quorum
        elif event == "time":
            pass_time(voters, template)
        elif isinstance(event, int):
            voters[event % count].is_machine_up ^= True
        else:
            template = serial if event == "good image" else -serial
    for voter in voters:
        voter.is_machine_up = True
    for _ in range(3 * count):
        pass_time(voters, template=1000)
        if update(voters, template=1000):
            return
    pytest.fail(f"the rollout is stuck: {voters}")


def test_outside_a_pod_the_command_says_what_it_needs():
    done = CliRunner().invoke(app, ["member", "update-pods", "quorate"], env={"KUBERNETES_SERVICE_HOST": None})
    assert (done.exit_code, "must run in a Kubernetes pod" in done.output) == (2, True)
