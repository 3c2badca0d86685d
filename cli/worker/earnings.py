"""``solvent worker earnings``: an account's earnings by task and role, net of fees and penalties, from the index."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from solvent.cli.node_warnings import read_indexed_from, warn_if_partial
from solvent.cli.output import print_table, say, show_amount
from solvent.client import Client
from solvent.connection.pages import iterate_items
from solvent.rpc.index.earnings import STORAGE
from solvent.runtime.crypto import to_ss58

PAGE = 100


@dataclass
class TaskEarnings:
    """The earnings, penalties and fees of one task, in units. Mutable."""

    earned: Counter[str] = field(default_factory=Counter)
    """By the role in which it was paid, see `solvent.runtime.pallets.tasks.storage.Payment`."""
    penalties: int = 0
    block: int = 0
    """The block of the last payment, penalty or fee, and its ``time`` in milliseconds."""
    time: int = 0
    fees: int = 0

    @property
    def net(self) -> int:
        return self.earned.total() - self.penalties - self.fees

    @property
    def date(self) -> str:
        """The time of this entry, by this machine's clock."""
        return datetime.fromtimestamp(self.time / 1000).strftime("%Y-%m-%d %H:%M") if self.time else ""


@dataclass
class Earnings:
    """An account's earnings report. Mutable. A dispute bond, won or lost, counts towards its task."""

    account: bytes
    tasks: dict[str, TaskEarnings] = field(default_factory=dict)
    fees: Counter[str] = field(default_factory=Counter)
    """By ``pallet.call``, and by the other purposes in `solvent.rpc.index.earnings.FEE_ROLES`."""
    indexed_from: int = 0
    """The block before which the node knows no earnings or fees."""

    @property
    def roles(self) -> Counter[str]:
        return sum((task.earned for task in self.tasks.values()), Counter())

    @property
    def penalties(self) -> int:
        return sum(task.penalties for task in self.tasks.values())

    @property
    def net(self) -> int:
        return self.roles.total() - self.penalties - self.fees.total()

    def document(self) -> dict[str, Any]:
        """Return the report as JSON, with amounts as decimal strings of units."""
        tasks = [
            {
                "task": task,
                "block": earnings.block,
                "time": earnings.time or None,
                "earned": _texts(earnings.earned),
                "penalties": str(earnings.penalties),
                "fees": str(earnings.fees),
                "net": str(earnings.net),
            }
            for task, earnings in self._newest_first()
        ]
        return {
            "account": to_ss58(self.account),
            "earned": str(self.roles.total()),
            "fees": str(self.fees.total()),
            "penalties": str(self.penalties),
            "net": str(self.net),
            "by_role": _texts(self.roles),
            "by_call": _texts(self.fees),
            "tasks": tasks,
            "indexed_from": self.indexed_from,
        }

    def _newest_first(self) -> list[tuple[str, TaskEarnings]]:
        return sorted(self.tasks.items(), key=lambda pair: (-pair[1].block, pair[0]))

    def rows(self) -> list[list[str]]:
        """Return one table row per task."""
        return [
            [
                earnings.date,
                task,
                ", ".join(sorted(earnings.earned)),
                show_amount(earnings.earned.total()),
                show_amount(earnings.penalties),
                show_amount(earnings.fees),
                show_amount(earnings.net),
            ]
            for task, earnings in self._newest_first()
        ]


def _texts(amounts: Counter[str]) -> dict[str, str]:
    return {name: str(amount) for name, amount in sorted(amounts.items())}


def collect_earnings(client: Client, account: bytes) -> Earnings:
    """Add up an account's history. Raises `RpcFailed` where the node has no index."""
    report, address = Earnings(account), to_ss58(account)
    report.indexed_from = read_indexed_from(client.call("workers_earnings", address, 1, None))
    bonds: set[tuple[str, str, int]] = set()
    for item in iterate_items(client, "explorer_accountHistory", address, PAGE):
        if item["signed"] and item["extrinsic"] is not None:
            _count_call(report, item)
        for bond in _bonds_of_disputes(item, address):
            _count(report, bond)
            bonds.add((bond["block"], bond["task"], bond["amount"]))
    for earning in iterate_items(client, "workers_earnings", address, PAGE):
        if (earning["block"], earning["task"], int(earning["amount"])) not in bonds:
            _count(report, earning)
    return report


def _count_call(report: Earnings, item: dict[str, Any]) -> None:
    """Add the transaction fee of a history entry that the account signed."""
    call = item["extrinsic"]
    fee = int(call["fee"])
    report.fees[f"{call['pallet']}.{call['call']}"] += fee
    if call["task"] is not None and fee:
        _task(report, call["task"], item).fees += fee


def _bonds_of_disputes(item: dict[str, Any], address: str) -> Iterator[dict[str, Any]]:
    """Yield the dispute bonds won or lost in a history entry. An index of release 0.1.0 lacks them as earnings."""
    for event in item["events"]:
        fields = event["fields"]
        if event["name"] == "DisputeDecided" and (bond := int(fields["bond"])):
            where = {"block": item["block"], "time": item["time"], "task": fields["task"], "role": "dispute bond"}
            if fields["defender"] == address:
                yield {**where, "kind": "paid", "amount": bond - int(fields["to_treasury"])}
            elif fields["challenger"] == address:
                yield {**where, "kind": "slashed", "amount": bond}


def _count(report: Earnings, earning: dict[str, Any]) -> None:
    task = _task(report, earning["task"], earning)
    if earning["role"] == STORAGE:
        report.fees[earning["feeFor"]] += int(earning["amount"])
        task.fees += int(earning["amount"])
    elif earning["kind"] == "slashed":
        task.penalties += int(earning["amount"])
    else:
        task.earned[earning["role"]] += int(earning["amount"])


def _task(report: Earnings, task: str, item: dict[str, Any]) -> TaskEarnings:
    """Return a task's entry in the report, and advance its last height and time to those of ``item``."""
    at = int(item["block"], 16), item["time"] or 0
    entry = report.tasks.setdefault(task, TaskEarnings())
    entry.block, entry.time = max((entry.block, entry.time), at)
    return entry


def print_earnings(report: Earnings) -> None:
    """Print the report as tables."""
    warn_if_partial(report.indexed_from, "earnings and fees")
    since = f" since block {report.indexed_from:,}" if report.indexed_from else ""
    if report.tasks:
        columns = ["last change", "task", "role", ">earned", ">penalties", ">fees", ">net"]
        print_table("Tasks, newest first", columns, report.rows())
        other_fees = report.fees.total() - sum(task.fees for task in report.tasks.values())
        if other_fees:
            say(f"The total also includes {show_amount(other_fees)} of fees for no task, such as for registering.")
        say("")
    else:
        say(f"No task has paid or cost this account anything{since or ' yet'}.", "")
    rows = [[f"earned as {role}", show_amount(amount)] for role, amount in sorted(report.roles.items())]
    rows += [[f"fees of {call}", show_amount(-amount)] for call, amount in sorted(report.fees.items())]
    rows += [["penalties", show_amount(-report.penalties)], ["net", show_amount(report.net)]]
    say(f"Total for {to_ss58(report.account)}{since}:")
    print_table("", ["", ">amount"], rows)
