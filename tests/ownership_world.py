"""The partitions table on a real ledger, with nodes that run the real decision core."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from quorate.cluster.node.partitions.node_grants import NodeCondition, NodeGrants
from quorate.cluster.node.partitions.partitions_table import PartitionsTable
from quorate.consensus.ledger.machine import LedgerMachine
from tests.ledger_driver import Driver


class World:
    def __init__(self, count: int = 6) -> None:
        self.table, self.ledger = PartitionsTable(), Driver()
        self.ledger.machine, self.ledger.twin = LedgerMachine([self.table]), LedgerMachine([PartitionsTable()])
        self.ledger.open("operator")
        self.template = NodeCondition(session=0, count=count)
        self.nodes: dict[str, NodeCondition] = {}
        self.holdings: dict[str, NodeGrants] = {}
        self.now = 0.0

    def start(self, *names: str) -> None:
        """Start or restart these nodes."""
        for name in names:
            self.nodes[name], self.holdings[name] = replace(self.template, session=self.ledger.open(name)), NodeGrants()

    def change(self, name: str, **fields: Any) -> None:
        self.nodes[name] = replace(self.nodes[name], **fields)

    def apply(self, command: list[Any]) -> None:
        self.ledger.raw(command, "operator")

    def decide(self, name: str, *, releases: bool = True) -> list[Any] | None:
        holdings = self.holdings[name]
        released = [number for number, grant in holdings.grants.items() if grant.is_leaving and releases]
        return holdings.step(self.table.state, self.nodes[name], released, self.now)

    def settle(self, *, releases: bool = True) -> None:
        """Let all nodes act until nothing changes. With `releases` false, no reader finishes a handover."""
        for _ in range(30):
            before = self.table.state, [each.grants for each in self.holdings.values()]
            for name in self.nodes:
                if (command := self.decide(name, releases=releases)) is not None:
                    self.apply(command)
            if before == (self.table.state, [each.grants for each in self.holdings.values()]):
                return
        raise AssertionError("ownership does not settle")

    def counts(self) -> dict[str, int]:
        return {name: len(each.grants) for name, each in self.holdings.items()}

    def epochs(self) -> list[int]:
        return [each.epoch for each in self.table.state.ownerships]

    def clean(self) -> list[bool]:
        return [each.is_clean for each in self.table.state.ownerships]
