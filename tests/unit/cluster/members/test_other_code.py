"""Which workers are asked to run a task whose arguments another worker's code has rejected."""

from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.executor import Handler
from quorate.executor.internal_api import CallShape, with_code


def test_a_task_is_left_only_to_code_that_has_not_rejected_it_and_whose_parameters_fit():
    versions = {"aaaaaaaa": "order", "bbbbbbbb": "order, region"}
    live = [with_code(Handler(name="h", parameters=parameters), code) for code, parameters in versions.items()]
    directory = HandlerDirectory.of_workers(live, ())
    assert directory.has_other_code("h", ["aaaaaaaa"], CallShape(2, ()))
    assert not directory.has_other_code("h", ["aaaaaaaa"], CallShape(1, ()))
    assert not directory.has_other_code("h", versions, None)
