"""Where a command and its Python method have different names, the help of each names the other."""

from __future__ import annotations

import inspect
import re

import pytest

from docs.tooling.cli_page import commands
from quorate import Client
from quorate.client import ScheduleCalls
from quorate.outbox import Outbox

CLASSES = {"Client": Client, "ScheduleCalls": ScheduleCalls, "Outbox": Outbox}
GROUPS = {"": Client, "schedule": ScheduleCalls, "outbox": Outbox}  # whose commands have the names of these methods
METHODS = {
    "schedule show": ["ScheduleCalls.list"],
    "schedule next": ["ScheduleCalls.list"],
    "unique show": ["Client.find_unique"],
    "unique free": ["Client.free_unique"],
    "outbox run": ["Outbox.relay"],
    "outbox list": ["Outbox.refused"],
    "outbox sql": ["Outbox.table_sql"],
    "tasks": ["Client.history"],
    "dead list": ["Client.dead"],
    "dead show": ["Client.dead"],
    "dead retry": ["Client.settle_dead", "Client.retry_dead", "Client.retry_job"],
    "dead discard": ["Client.settle_dead"],
    "doubt list": ["Client.doubts"],
    "doubt show": ["Client.doubts"],
    "doubt resolve": ["Client.resolve_doubts"],
    "doubt overtaken": ["Client.overtaken"],
    "queue counts": ["Client.queues"],
    "queue list": ["Client.unfinished", "Client.delayed"],
    "queue run": ["Client.run_now"],
    "doctor": ["Client.machines"],
    "limit list": ["Client.limits"],
    "limit set": ["Client.set_limit"],
    "limit clear": ["Client.clear_limit"],
    "handlers list": ["Client.handlers"],
    "handlers reload": ["Client.reload_handlers"],
    "handlers disable": ["Client.pause"],
    "handlers enable": ["Client.resume"],
    "handlers rename": ["Client.rename_handler"],
    "handlers unrename": ["Client.unrename_handler"],
    "member list": ["Client.members"],
    "member add": ["Client.add_member"],
    "member drain": ["Client.pause"],
    "member promote": ["Client.add_member"],
    "member remove": ["Client.remove_member"],
}
WITHOUT_METHOD = {
    *("demo", "up", "down", "top", "node", "worker", "topics", "chaos", "member roll", "member update-pods"),
    *("certs ca", "certs node", "certs worker", "ledger save", "ledger show", "ledger restore"),
}
HELP = {path.removeprefix("quorate "): one.help for path, one in commands() if not hasattr(one, "commands")}


def test_every_command_has_a_method_of_its_name_or_is_listed_here() -> None:
    def has_method(command: str) -> bool:
        group, _, name = command.rpartition(" ")
        return group in GROUPS and hasattr(GROUPS[group], name)

    assert {command for command in HELP if not has_method(command)} == METHODS.keys() | WITHOUT_METHOD


@pytest.mark.parametrize("command", HELP)
def test_the_help_of_a_command_names_its_methods(command: str) -> None:
    named = re.findall(rf"`((?:{'|'.join(CLASSES)})\.\w+)`", HELP[command])
    assert named == METHODS.get(command, [])


@pytest.mark.parametrize(("command", "method"), [(command, one) for command in METHODS for one in METHODS[command]])
def test_the_docstring_of_a_method_names_its_command(command: str, method: str) -> None:
    owner, name = method.split(".")
    docstring = " ".join((inspect.getdoc(getattr(CLASSES[owner], name)) or "").split())
    assert re.search(rf"`quorate {command}[` ]", docstring)
