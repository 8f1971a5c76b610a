import msgpack
import pytest

from quorate.cluster.node.recovery.key_ceiling import CEILING_STEP, ceiling_for, first_key_after_loss
from quorate.cluster.node.recovery.ledger_rebuild import covering_ranges
from quorate.cluster.node.recovery.takeover import takeover_refusal, token_of
from quorate.cluster.values.formats.ledger_progress import NO_PROGRESS, LedgerProgress, progress_in, progress_word
from quorate.cluster.values.formats.owner_record import NOBODY, LedgerLoss, Owner, encode_owner, owner_of

PRODUCTION = Owner("3fa85f6457174562", "n1", 5, 0, nodes=("a:1", "b:1", "c:1"))
OF_0_2 = Owner("3fa85f6457174562", "a-1", 5, 0)


def taken(cluster: str, after: int) -> bytes:
    return encode_owner(cluster, "n1", 5, after)


def test_of_two_that_take_the_topics_at_once_the_first_has_them() -> None:
    assert owner_of([]) is None
    owner = owner_of([(0, taken("a", NOBODY)), (1, taken("b", NOBODY))])
    assert owner == Owner("a", "n1", 5, 0)


def test_who_takes_them_over_names_the_one_before() -> None:
    records = [(0, taken("a", NOBODY)), (1, b"no map"), (3, taken("b", 0)), (4, taken("c", 0)), (5, taken("c", 3))]
    owner = owner_of(records)
    assert owner is not None
    assert (owner.cluster, owner.offset) == ("c", 5)


@pytest.mark.parametrize(
    ("afters", "valid_offset"),
    [
        ([4, 5, 6], 7),
        ([4, 4], 5),  # the second lost a race
        ([3, 4, 6], 7),  # the first lost a race against a deleted record
        ([4, 3], 5),
        ([4, NOBODY, 6], 7),  # version 0.7 saw no owner
        ([9], None),  # its writer had read a topic that was replaced since
    ],
)
def test_the_chain_continues_after_kafka_has_deleted_its_first_records(afters, valid_offset) -> None:
    records = [(offset, encode_owner("a", "n1", 5, after, ceiling=offset)) for offset, after in enumerate(afters, 5)]
    owner = owner_of(records)
    assert (owner and (owner.offset, owner.ceiling)) == (valid_offset and (valid_offset, valid_offset))


def written_by_0_2(cluster: str, at_ms: int, after: int) -> bytes:
    return bytes(msgpack.packb({"cluster": cluster, "node": "n1", "at_ms": at_ms, "after": after}))


def test_records_keep_the_fields_that_version_0_2_reads() -> None:
    record = encode_owner("a", "n1", 5, NOBODY, nodes=["a:1"], loss=LedgerLoss(5, 9))
    assert msgpack.unpackb(record).items() > msgpack.unpackb(written_by_0_2("a", 5, NOBODY)).items()


def test_a_change_of_nodes_keeps_what_is_known_about_a_lost_ledger() -> None:
    loss = LedgerLoss(7, 100, (3, 5))
    records = [
        (0, written_by_0_2("a", 5, NOBODY)),
        (1, written_by_0_2("b", 6, 0)),
        (2, encode_owner("c", "n1", 7, 1, nodes=["a:1"], loss=loss)),
        (3, encode_owner("c", "n1", 7, 2, nodes=["a:1", "b:1"])),
    ]
    assert owner_of(records) == Owner("c", "n1", 7, 3, nodes=("a:1", "b:1"), loss=loss, unique_since_ms=6)


@pytest.mark.parametrize(
    ("owner", "members", "host", "is_recorded"),
    [
        (PRODUCTION, ["a:1", "b:1", "c:1"], "", True),
        (PRODUCTION, ["b:1"], "", True),
        (PRODUCTION, ["a:1", "x:1", "y:1"], "", False),
        (PRODUCTION._replace(nodes=("localhost:1",), host="one"), ["localhost:1"], "one", True),
        (PRODUCTION._replace(nodes=("localhost:1",), host="one"), ["localhost:1"], "another", False),
        (OF_0_2, ["a:1", "b:1"], "", True),
        (OF_0_2._replace(node="node1"), ["a:1"], "", False),
        (None, ["a:1"], "", False),
    ],
)
def test_a_takeover_needs_the_token_or_a_restore_at_a_recorded_address(
    owner: Owner | None, members: list[str], host: str, is_recorded: bool
) -> None:
    facts = ("shop", owner, members, host)
    why = takeover_refusal(*facts, "", is_restored=False)
    assert why.endswith(f"--take-over-topics {token_of(owner)}")
    assert ("its volume is mounted" in why) == is_recorded
    assert takeover_refusal(*facts, "", is_restored=True) == ("" if is_recorded else why)
    assert takeover_refusal(*facts, token_of(owner), is_restored=False) == ""


def test_a_token_does_not_work_again_after_the_owner_has_taken_its_topics_back() -> None:
    why = takeover_refusal("shop", PRODUCTION._replace(offset=2), ["x:1"], "", token_of(PRODUCTION), is_restored=False)
    assert "does not name the current owner" in why
    assert "nodes a:1, b:1, c:1" in why


@pytest.mark.parametrize(("ranges_max", "ended"), [(3, [1, 4, 6, 7, 8, 10]), (2, [1, 6, 7, 8, 10]), (1, [1, 10])])
def test_a_queued_task_is_never_taken_for_one_that_had_ended(ranges_max: int, ended: list[int]) -> None:
    loss = LedgerLoss(5, 11, covering_ranges([2, 3, 5, 9], ranges_max))
    assert [key for key in range(1, 14) if loss.had_ended(key)] == ended


def test_the_ceiling_outlasts_older_versions_and_takeovers_but_the_progress_belongs_to_one_ledger() -> None:
    progress = LedgerProgress(7, 8, 9)
    first = encode_owner("a", "n1", 5, NOBODY, ceiling=500, progress=progress)
    records = [(0, first), (1, written_by_0_2("a", 5, 0)), (2, taken("b", 1))]
    owners = owner_of(records[:2]), owner_of(records)
    assert [(owner.ceiling, owner.progress) for owner in owners] == [(500, progress), (500, NO_PROGRESS)]


def test_only_the_clusters_own_progress_is_read_from_the_heartbeats() -> None:
    words = ["@a.1.2", "@a.x.2.3", progress_word("b", LedgerProgress(7, 8, 9))]
    assert [progress_in(words, cluster) for cluster in "ab"] == [NO_PROGRESS, (7, 8, 9)]


@pytest.mark.parametrize("high_water", [1, CEILING_STEP // 2 - 1, CEILING_STEP // 2, CEILING_STEP, 10**12 + 1])
def test_the_ceiling_is_raised_long_before_it_is_reached(high_water: int) -> None:
    assert CEILING_STEP // 2 <= ceiling_for(high_water) - high_water < 2 * CEILING_STEP


def test_the_ceiling_keeps_keys_exact_in_javascript() -> None:
    assert ceiling_for(2**53 - 5) == ceiling_for(2**60) == 2**53


def test_a_ledger_that_kept_no_ceiling_is_assumed_to_have_issued_many_more_keys() -> None:
    assert first_key_after_loss(100, 70) == 100
    without = {first_key_after_loss(ceiling, 70) for ceiling in (50, 0)}
    assert len(without) == 2  # so two recoveries from one backup get different keys
    assert min(without) >= 10**9 + 70
