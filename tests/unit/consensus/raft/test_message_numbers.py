"""Answers count for what they answer: of this link, and going back once for each time."""

from __future__ import annotations

from quorate.consensus.raft.replication import MessageNumbers


def sent(numbers: MessageNumbers, peer: str = "b") -> int:
    """A message with entries to `peer`."""
    number = numbers.next()
    numbers.entries_sent(peer, number)
    return number


def test_a_leader_goes_back_once_however_many_old_answers_ask_for_it() -> None:
    numbers = MessageNumbers()
    sent_numbers = [sent(numbers) for _ in range(5)]

    went_back = [numbers.may_go_back("b", number) for number in sent_numbers]

    assert went_back == [True, False, False, False, False]
    assert numbers.may_go_back("b", sent(numbers))


def test_an_answer_to_a_message_of_an_ended_link_is_not_current() -> None:
    numbers = MessageNumbers()
    old = sent(numbers)
    assert numbers.is_current("b", old)
    numbers.forget("b")
    assert not numbers.is_current("b", old)
    assert numbers.is_current("b", numbers.next())


def test_an_answer_to_a_message_that_was_never_sent_is_not_current() -> None:
    numbers = MessageNumbers()
    numbers.next()
    assert not numbers.is_current("b", 2)


def test_messages_with_entries_count_until_they_or_later_ones_are_answered() -> None:
    numbers = MessageNumbers()
    sent_numbers = [sent(numbers) for _ in range(3)]
    sent(numbers, "c")
    numbers.answered("b", sent_numbers[1])
    assert (numbers.unanswered("b"), numbers.unanswered("c")) == (1, 1)
    numbers.answered("b", numbers.next())
    assert numbers.unanswered("b") == 0
