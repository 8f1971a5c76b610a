"""Validates a task's tags, and gives a subtask its parent and that parent's tags."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.executor.internal_api import CURRENT_TASK, named_function

TAGS_MAX = 16
TAG_CHARACTERS_MAX = 100


def why_invalid_tags(tags: object) -> str:
    """Return the error message if these are not valid tags, otherwise ""."""
    if not isinstance(tags, list | tuple):
        return f"tags={tags!r:.100}: expected a list of strings, such as ['order:4711']"
    if len(tags) > TAGS_MAX:
        return f"the task has {len(tags)} tags: use at most {TAGS_MAX}"
    for tag in tags:
        if not (isinstance(tag, str) and 0 < len(tag) <= TAG_CHARACTERS_MAX and tag.isprintable() and '"' not in tag):
            return (
                f"the tag {tag!r:.120} is invalid: use 1 to {TAG_CHARACTERS_MAX} printable characters, without double "
                "quotes"
            )
    return ""


def inherit(inherited: Sequence[str], own: Sequence[str]) -> tuple[str, ...]:
    """Return a subtask's tags. If there are too many, its own and those of its oldest ancestors remain."""
    own = list(dict.fromkeys(own))
    return (*[tag for tag in inherited if tag not in own][: TAGS_MAX - len(own)], *own)


def running_parent() -> tuple[int, Sequence[str]]:
    """Return the key and the tags of the task whose handler is calling, or 0 and none.

    A batch handler works for many tasks, so none of them is known to be the parent.
    """
    if (task := CURRENT_TASK.get()) is None or ((declared := named_function(task.handler)) and declared.is_batch):
        return 0, ()
    return task.key, task.tags
