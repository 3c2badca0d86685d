"""What a training in shards or a sweep spends, so that its bound is true.

Money leaves a submitter in three ways: a task's escrow, of which what is not needed comes back; the chain's fee for
each call; and the pay of holders, where a network has them. Every call of a workload goes through its `Purse`, which
counts the most that it can cost before it is sent, and sends none that could pass the bound.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from solvent.amounts import format_amount
from solvent.client import Client, Outcome
from solvent.ml.submitter.errors import TooDear
from solvent.runtime.codec import Record
from solvent.runtime.pallets import blobs, groups, system, tasks
from solvent.runtime.pallets.tasks.pricing import scalar_bytes

RISE = 8
"""A fee may rise by one part in so many until its call is in a block: twice what full blocks make of it in an era."""


def with_rise(fee: int) -> int:
    """The most that a call is taken to cost whose fee is so much now."""
    return fee + fee // RISE


class Purse:
    """A client that counts what its calls cost. Mutable. ``fees`` is what they have, in units, and ``note`` keeps that.
    A call whose end nobody has seen counts with its most, and so does the pay of holders."""

    def __init__(self, client: Client, fees: int, note: Callable[[int], None], of_tasks: Callable[[], int]) -> None:
        """``of_tasks`` tells the most that the tasks on chain can have cost in the end."""
        self.fees, self._client, self._note, self._of_tasks = fees, client, note, of_tasks
        self.most: int | None = None
        """Units that tasks and fees may cost together, where that is bounded."""
        self._sent: dict[int, int] = {}
        """What is counted of a call's fee until that is known, by the identity of what `submit` gave."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    def require(self, units: int, what: str) -> None:
        """Raises `TooDear` where so much more could pass the bound."""
        if self.most is not None and units > (left := self.most - self._of_tasks() - self.fees):
            raise TooDear(
                f"{what} may cost {format_amount(units)}, and {format_amount(max(left, 0))} are left of "
                f"{format_amount(self.most)}; a higher `max_fee` goes on"
            )

    def submit(self, seed: bytes, pallet: str, args: Record, **options: Any) -> Any:
        """As `Client.submit`. Raises `TooDear`."""
        fee = with_rise(self._client.estimate_fee(seed, pallet, args))
        holders = self._pay_of_holders(args) if isinstance(args, tasks.PlaceData) else 0
        self.require(fee + holders, "the next call to the chain")
        self._count(fee + holders)
        submitted = self._client.submit(seed, pallet, args, **options)
        self._sent[id(submitted)] = fee
        return submitted

    def wait(self, submitted: Any, timeout: float = 60.0) -> Outcome:
        """As `Client.wait`."""
        outcome = self._client.wait(submitted, timeout)
        self._count(outcome.fee - self._sent.pop(id(submitted)))
        return outcome

    def submit_and_wait(self, seed: bytes, pallet: str, args: Record) -> Outcome:
        """Both of these."""
        return self.wait(self.submit(seed, pallet, args))

    def _count(self, units: int) -> None:
        self.fees += units
        self._note(self.fees)

    def _pay_of_holders(self, call: tasks.PlaceData) -> int:
        read = self._client.read
        spec, readers = read(tasks.TASKS, call.task).spec, read(groups.READERS, call.task)
        start = readers.start if readers is not None else read(tasks.STARTS, call.task) or ()
        size = call.data_size + scalar_bytes(spec) + sum(item.size for item in start)
        return blobs.pot_for(read(system.PARAMETERS).blobs, size)
