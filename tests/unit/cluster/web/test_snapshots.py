"""Tests how the web UI merges the nodes' reports about handlers."""

from quorate.cluster.values.views import ChangeView, HandlersView, LimitsView, SourceView
from quorate.cluster.web import snapshots

SOURCE = SourceView(name="shop", kind="python", version="1", state="ready", handlers=("workers",))
OLD_NODE = HandlersView(node="n1", sources=(SOURCE,))


def test_dead_tasks_are_unknown_until_a_node_has_counted_them() -> None:
    def dead(*views: HandlersView) -> dict[str, int | None]:
        return {one["handler"]: one["dead"] for one in snapshots.handlers([], [], views, LimitsView(), {})["handlers"]}

    assert dead(OLD_NODE) == {"workers": None}
    assert dead(OLD_NODE, HandlersView(node="n2", dead={"gone": 3}, is_dead_counted=True)) == {"gone": 3, "workers": 0}


def test_a_setting_is_not_the_limit_of_a_handler_with_the_same_name() -> None:
    numbers = tuple(
        ChangeView(number=1, at_ms=0, who="", verb="set", subject=subject, value=2)
        for subject in ("workers", "total:workers")
    )
    [handler] = snapshots.handlers([], [], [OLD_NODE], LimitsView(numbers=numbers), {})["handlers"]
    assert handler["limits"] == {"handler": None, "total": 2, "tenant": None, "rate": None}
