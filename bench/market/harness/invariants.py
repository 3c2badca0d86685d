"""A runtime's invariants, checked block after block."""

from __future__ import annotations

from collections.abc import Callable, Set

from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.storage import Recorder
from solvent.runtime.state import Backend, State


class Invariants:
    """Rechecks an invariant only when storage that it read has changed: it depends on nothing else. Mutable."""

    def __init__(self) -> None:
        self._inputs: dict[Callable[[State], None], set[bytes]] = {}
        """The check of each invariant that held -> the storage keys and prefixes that it read."""

    def list_broken(self, rules: Rules, backend: Backend, changed: Set[bytes]) -> list[Exception]:
        """Return the error of each invariant that does not hold.

        :param changed: The keys that have changed since the last call, and their maps' prefixes.
        """
        self._inputs = {check: read for check, read in self._inputs.items() if read.isdisjoint(changed)}
        errors: list[Exception] = []
        for pallet in rules.registry.PALLETS:
            for check in pallet.checks:
                if check in self._inputs:
                    continue
                recorder = Recorder(backend)
                try:
                    check(State(recorder))
                except rules.module("pallet").InvariantBroken as error:
                    errors.append(error)
                else:
                    self._inputs[check] = recorder.read
        return errors
