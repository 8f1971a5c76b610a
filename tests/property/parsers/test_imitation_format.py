"""The values that a stored call of the imitation of Celery passes on arrive unchanged, even if they look like tags."""

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.celery_apps.imitation_format import (
    STATE,
    SUCCESS,
    TYPE,
    VALUE,
    Call,
    Result,
    dump_result,
    dump_retry,
    load_call,
    load_result,
    mentions_retry,
)
from quorate.executor import decode_arguments, decode_value, encode_value

LEAVES = st.none() | st.integers() | st.datetimes() | st.times() | st.sampled_from(["int", "escaped", "0x1", "a"])
KEYS = st.sampled_from([TYPE, STATE, VALUE])
VALUES = st.recursive(LEAVES, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner), max_leaves=8)


@given(VALUES, st.sampled_from([SUCCESS, "PENDING"]))
def test_a_result_round_trips(value: object, state: str) -> None:
    assert load_result(decode_value(encode_value(dump_result(Result(state, value))))) == (state, value)


@given(VALUES, st.integers(-3, 3))
def test_the_arguments_of_a_retry_round_trip(value: object, retries: int) -> None:
    stored = decode_arguments(dump_retry([value], {"name": value}, retries))
    assert load_call(*stored) == Call([value], {"name": value}, retries)


def test_an_ordinary_result_has_no_wrapper() -> None:
    assert dump_result(Result(SUCCESS, {"a": [1]})) == {"a": [1]}


def test_a_task_that_retries_in_a_nested_function_is_recognized():
    def nested(task):
        async def run():
            task.retry()

        return run

    def plain(task):
        return task.name

    assert [mentions_retry(each.__code__) for each in (nested, plain)] == [True, False]
