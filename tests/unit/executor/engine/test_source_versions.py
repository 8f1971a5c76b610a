"""What is known of sources: who has which name, and whether the executor is up."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.executor.engine.source_versions import RUNS, SHARED_VERSION, TRIAL_S, SourceState, SourceVersions
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Kind, Source, of_modules
from quorate.executor.values.task import Form

SHOP, IMAGES = of_modules(("shop",)), Source(name="images", parts=("images",))


V2, V3 = replace(SHOP, version="2"), replace(SHOP, version="3")
PAY, MAIL = Handler(name="pay"), Handler(name="mail")


def names(sources: SourceVersions) -> dict[str, tuple[str, ...]]:
    return {each.source.name: each.handlers for each in sources.statistics(sources.active_handlers())}


def state(sources: SourceVersions) -> tuple[Source, SourceState]:
    (only,) = sources.statistics(sources.active_handlers())
    return only.source, only.state


def loaded(*sources: Source) -> SourceVersions:
    """The first is loaded, the others come and say hello."""
    known = SourceVersions(sources[0])
    known.loaded(sources[0], [PAY, MAIL], 0.0)
    for source in sources[1:]:
        known.add(source)
        known.loaded(source, [PAY, MAIL], 0.0)
    return known


def outcome(sources: SourceVersions) -> tuple[str, str, bool]:
    (only,) = sources.statistics(sources.active_handlers())
    return only.source.version, only.newest, only.is_loading


def test_the_statistics_show_whether_the_newest_version_is_loading_rejected_or_live() -> None:
    sources = loaded(SHOP)
    assert outcome(sources) == ("1", "1", False)
    sources.add(V2)
    assert outcome(sources) == ("1", "2", True)
    sources.failed(V2, "SyntaxError")
    assert outcome(sources) == ("1", "2", False)
    sources.add(V3)
    sources.loaded(V3, [PAY], 0.0)
    assert outcome(sources) == ("3", "3", False)


def test_a_version_without_a_trial_is_never_rolled_back() -> None:
    sources = loaded(SHOP)
    sources.add(V2, trial=False)
    sources.loaded(V2, [PAY, MAIL], 0.0)
    sources.ran(V2, [], ["pay"] * RUNS)
    assert (state(sources), sources.obsolete, sources.unproven()) == ((V2, SourceState.READY), [SHOP], frozenset())


@pytest.mark.parametrize("trial", [True, False])
@pytest.mark.parametrize(("error", "winner", "loser"), [("", V2, SHOP), ("no model", SHOP, V2)])
def test_the_old_version_is_kept_until_the_workers_of_the_new_one_have_started(
    trial: bool, error: str, winner: Source, loser: Source
) -> None:
    sources = loaded(SHOP)
    sources.add(V2, trial=trial)
    sources.loaded(V2, [PAY, MAIL], 0.0, is_starting=True)
    sources.ran(V2, ["pay", "mail"], [])
    sources.tick(2 * TRIAL_S)
    assert (outcome(sources), sources.obsolete) == (("2", "2", True), [])
    sources.started(V2, 2 * TRIAL_S, error)
    assert (state(sources), sources.obsolete, sources.starting()) == ((winner, SourceState.READY), [loser], [])


def test_a_source_travels_as_plain_values() -> None:
    source = Source(
        name="app.jar", kind=Kind.PYTHON, parts=("a", "b"), version="3", options=(("heap", "64m"),), form=Form.THREADS
    )
    assert Source.from_fields(source.to_fields()) == source


def test_a_handler_belongs_to_the_source_that_declared_it() -> None:
    assert loaded(SHOP).active_handlers()["pay"].source == SHOP


@pytest.mark.parametrize("order", [(SHOP, IMAGES), (IMAGES, SHOP)])
def test_of_two_handlers_of_one_name_the_source_given_first_has_it_whoever_is_loaded_first(
    order: tuple[Source, Source],
) -> None:
    sources = SourceVersions(SHOP)
    sources.add(IMAGES)
    for source in order:
        sources.loaded(source, [Handler(name="both"), Handler(name=source.name)], 0.0)
    assert names(sources) == {"modules": ("both", "modules"), "images": ("images",)}
    assert sources.errors == [
        "handlers of images: handler 'both' is ignored, because modules 1 already has a handler with that name"
    ]


def test_a_handler_that_every_celery_group_declares_is_no_conflict() -> None:
    sources = SourceVersions(SHOP)
    sources.add(IMAGES)
    for source in (SHOP, IMAGES):
        sources.loaded(source, [Handler(name="both", version=SHARED_VERSION)], 0.0)
    assert (names(sources), sources.errors) == ({"modules": ("both",), "images": ()}, [])


def test_a_source_that_cannot_be_loaded_is_told_once_and_costs_the_others_nothing() -> None:
    sources = SourceVersions(SHOP)
    sources.add(IMAGES)
    sources.failed(IMAGES, "no module named images")
    assert not sources.is_settled
    sources.failed(IMAGES, "no module named images")
    sources.loaded(SHOP, [PAY], 0.0)
    assert (sources.is_settled, sources.is_any_ready) == (True, True)
    assert sources.errors == ["handlers of images: no module named images"]
    assert [each.state for each in sources.statistics({})] == [SourceState.READY, SourceState.FAILED]
    sources.loaded(IMAGES, [Handler(name="resize")], 0.0)
    assert names(sources)["images"] == ("resize",)


def test_a_new_version_takes_over_when_it_is_loaded_and_the_old_one_leaves_when_each_handler_did_well() -> None:
    sources = loaded(SHOP)
    assert sources.add(V2)
    assert (sources.active_handlers()["pay"].source, sources.obsolete) == (SHOP, [])
    sources.loaded(V2, [PAY, MAIL], 1.0)
    assert (sources.active_handlers()["pay"].source, sources.unproven()) == (V2, {"pay", "mail"})
    sources.ran(V2, ["pay"], [])
    assert (state(sources), sources.obsolete) == ((V2, SourceState.ON_TRIAL), [])
    sources.ran(V2, ["mail"], ["pay"])
    assert (state(sources), sources.obsolete) == ((V2, SourceState.READY), [SHOP])


def test_a_version_that_nobody_uses_is_taken_as_it_is_after_a_while() -> None:
    sources = loaded(SHOP, V2)
    sources.tick(TRIAL_S - 1.0)
    assert sources.obsolete == []
    sources.tick(TRIAL_S)
    assert (state(sources), sources.obsolete) == ((V2, SourceState.READY), [SHOP])


def test_a_version_that_cannot_be_loaded_is_refused_and_the_old_one_goes_on() -> None:
    sources = loaded(SHOP)
    sources.add(V2)
    sources.failed(V2, "SyntaxError")
    assert (state(sources), sources.obsolete) == ((SHOP, SourceState.READY), [V2])
    assert sources.errors == ["handlers of modules: version 2 was rejected, and version 1 stays in use: SyntaxError"]
    sources.loaded(V2, [PAY], 1.0)  # a runner that had been started before that
    assert sources.active_handlers()["pay"].source == SHOP


def test_a_version_whose_first_runs_all_fail_is_taken_back() -> None:
    sources = loaded(SHOP, V2)
    for _ in range(RUNS - 1):
        sources.ran(V2, [], ["pay"])
        sources.ran(SHOP, ["pay"], [])  # what still ran in the old one
    assert sources.active_handlers()["pay"].source == V2
    sources.ran(V2, [], ["pay"])
    assert (state(sources), sources.obsolete) == ((SHOP, SourceState.READY), [V2])
    assert sources.active_handlers()["mail"].source == SHOP
    assert "version 2 was rolled back to version 1: the first 5 runs of 'pay' all failed" in sources.errors[0]


def test_a_handler_that_failed_before_says_nothing_about_the_new_version() -> None:
    sources = loaded(SHOP)
    for _ in range(RUNS):
        sources.ran(SHOP, [], ["pay"])
    sources.add(V2)
    sources.loaded(V2, [PAY, MAIL], 0.0)
    for _ in range(RUNS):
        sources.ran(V2, [], ["pay"])
    assert state(sources) == (V2, SourceState.ON_TRIAL)


def test_one_goes_back_to_the_last_version_that_was_proven() -> None:
    sources = loaded(SHOP, V2, V3)
    assert sources.obsolete == [V2]
    for _ in range(RUNS):
        sources.ran(V3, [], ["mail"])
    assert state(sources) == (SHOP, SourceState.READY)


def test_a_disabled_source_has_no_handlers_until_it_is_added_again() -> None:
    sources = loaded(SHOP)
    assert sources.disable("modules")
    assert not sources.disable("modules")
    assert (sources.active_handlers(), sources.obsolete, state(sources)) == ({}, [SHOP], (SHOP, SourceState.DISABLED))
    assert sources.add(SHOP)
    sources.loaded(SHOP, [PAY], 1.0)
    assert names(sources) == {"modules": ("pay",)}


def test_a_source_without_runners_keeps_only_the_handlers_that_nobody_else_has() -> None:
    sources = SourceVersions(Source(name="first"))
    old, new = Source(name="old", kind=Kind.REMOTE), Source(name="new", kind=Kind.REMOTE)
    for source, names in ((old, "ab"), (new, "bc")):
        assert sources.add(source)
        sources.loaded(source, [Handler(name=name) for name in names], 0.0)
    assert {name: handler.source.name for name, handler in sources.active_handlers().items()} == {
        "a": "old",
        "b": "old",
        "c": "new",
    }
    sources.demote("old")
    assert sources.active_handlers()["a"].source == old
    assert sources.active_handlers()["b"].source == new
    # And who has nothing left is forgotten
    sources.loaded(new, [Handler(name=name) for name in "abc"], 0.0)
    sources.demote("old")
    assert sources.obsolete == [old]
    assert sources.add(old), "it may come again"
