"""One training with several figures, side by side: in stretches, after each of which the worse half is given up.

Each variant is a training in parts like any other (`solvent.ml.submitter.training`), so that what is given up costs no
more than it has done. The best of the last stretch has gone through the whole schedule.
"""

from __future__ import annotations

import itertools
import math
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, cast

from solvent.client import Client, RpcFailed
from solvent.ml.submitter.errors import WrongRequest
from solvent.ml.submitter.leavers import KeyWatch
from solvent.ml.submitter.parts import Rule, Score, make_plan, price_parts
from solvent.ml.submitter.snapshots import follow_to_end, take_snapshot
from solvent.ml.submitter.terms import market_of, with_limit
from solvent.ml.submitter.training import Training, paid_for
from solvent.ml.workloads.prices import most_of_submission
from solvent.ml.workloads.purse import Purse
from solvent.runtime.pallets.tasks.programs import check_bytes

if TYPE_CHECKING:
    from solvent.ml.submitter.snapshots import Snapshot
    from solvent.ml.submitter.submitter import Submitter
    from solvent.ml.submitter.terms import Request
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors
    from solvent.runtime.pallets.tasks import Task

MOST_VARIANTS = 64
POLL_SECONDS = 0.5
SHORT_NAMES = {"learning_rate": "lr"}
"""What PyTorch's optimizers call options that people spell out."""


def combine(choices: Sequence[str]) -> list[tuple[str, ...]]:
    """Every combination of ``NAME=VALUE,VALUE`` texts, as tuples of ``NAME=VALUE``. Raises `WrongRequest`."""
    lists = []
    for one in choices:
        name, _, values = one.partition("=")
        found = [value for value in values.split(",") if value]
        if not name or not found:
            raise WrongRequest(f"{one!r} is no NAME=VALUE,VALUE, such as lr=0.001,0.003")
        lists.append([f"{SHORT_NAMES.get(name, name)}={value}" for value in found])
    variants = list(itertools.product(*lists))
    if not 2 <= len(variants) <= MOST_VARIANTS:
        raise WrongRequest(f"{len(variants)} variants: 2 to {MOST_VARIANTS} can be compared")
    return variants


def require_different(given: Mapping[tuple[str, ...], Bundle]) -> None:
    """Raises `WrongRequest` where two choices of figures have made the same task, which would be paid for twice."""
    for (ours, one), (theirs, other) in itertools.combinations(given.items(), 2):
        if one.record == other.record and (one.scalars, one.start_root) == (other.scalars, other.start_root):
            raise WrongRequest(
                f"{', '.join(ours)} and {', '.join(theirs)} are the same training: the file makes no use of that "
                "figure. LEARNING_RATES, for one, takes the place of lr: compute it from a constant, and set that"
            )


@dataclass
class Variant:
    """One choice of figures and its training. Mutable: it is followed."""

    figures: tuple[str, ...]
    training: Training
    curve: list[tuple[int, float]] = field(default_factory=list)
    """Steps and training losses, as its solvers have told them."""
    scores: list[Score] = field(default_factory=list)
    """After every stretch that it has done, on the test set."""
    state: Tensors = field(default_factory=dict)
    calls: int = 0
    """The most that the chain and its holders take for the submission of one of its stretches."""
    costs: list[int] = field(default_factory=list)
    """Of the stretches that were submitted: what each has cost, or its whole escrow while it is open."""

    @property
    def label(self) -> str:
        return ", ".join(self.figures)

    @property
    def merit(self) -> float:
        """More is better. What has diverged is the worst."""
        merit = self.scores[-1].merit if self.scores else -math.inf
        return merit if math.isfinite(merit) else -math.inf

    def note(self, snapshot: Snapshot) -> None:
        """Add a heartbeat to the curve."""
        step = snapshot.task.spec.first_step + snapshot.step
        if snapshot.loss is not None and (not self.curve or step > self.curve[-1][0]):
            self.curve.append((step, snapshot.loss))

    def complete(self, name: bytes, task: Task) -> None:
        """Add the heartbeats of a stretch that came between two looks at the chain, where the node has an index."""
        with suppress(RpcFailed):
            points = self.training.client.call("tasks_progress", "0x" + name.hex())
            told = {task.spec.first_step + one["step"]: float(one["loss"]) for one in points}
            self.curve = sorted((dict(self.curve) | told).items())


Watch = Callable[[Mapping[str, "Snapshot"]], None]
"""Is told of all that are in training whenever the program has looked at them, by label."""


class Sweep:
    """A comparison of variants. Mutable: it notes what has been trained."""

    def __init__(self, me: Submitter, given: Mapping[tuple[str, ...], Bundle], request: Request) -> None:
        require_different(given)
        self.me, request = me, with_limit(me.client, request)
        if request.seed is None:  # all begin with the same weights, so that the figures alone make the difference
            request = replace(request, seed=secrets.randbits(62))
        self.stretches = 1 + math.ceil(math.log2(len(given)))
        self.variants, self.fees = list[Variant](), list[list[int]]()
        self.purse = Purse(me.client, 0, lambda _: None, lambda: sum(sum(one.costs) for one in self.variants))
        self._listing: int = market_of(me.client).listing_fee
        for figures, bundle in given.items():
            part = -(-bundle.record.steps // self.stretches)
            plan = make_plan(me.client, bundle, request.start, part)
            fees = price_parts(me.client, bundle, plan, request)
            calls = most_of_submission(me.client, request, bundle, bundle.record.init, check_bytes(bundle.record.train))
            self.fees.append([fee + calls for fee in fees])
            training = Training(cast(Client, self.purse), me.seed, bundle, plan, fees, request)
            self.variants.append(Variant(figures, training, calls=calls))

    def most(self) -> int:
        """What it costs at most, with the fees for calls: in every stretch, the dearest of those that may be left.
        Each has one task open at a time, whose listing fee comes back if it settles."""
        left, total = len(self.variants), len(self.variants) * self._listing
        for stretch in range(self.stretches):
            fees = sorted((fees[stretch] for fees in self.fees if stretch < len(fees)), reverse=True)
            total += sum(fees[:left])
            left = -(-left // 2)
        return total

    def run(self, watch: Watch = lambda _: None) -> Iterator[list[Variant]]:
        """After every stretch, those that took part in it, the best first. Raises `TooDear` where the purse has a
        bound that a task could pass."""
        left = self.variants
        for stretch in range(self.stretches):
            going = [one for one in left if one.training.ahead]
            if not going:
                return
            for one in going:
                escrow = one.training.ahead[0][1] + self._listing
                self.purse.require(escrow + one.calls, "the next task")  # so that none is left half submitted
                one.costs.append(escrow)
                one.training.submit_next()
            self._settle(going, watch)
            left = sorted(left, key=lambda one: one.merit, reverse=True)
            yield left
            left = left[: -(-len(left) // 2)] if stretch < self.stretches - 1 else left

    def _settle(self, going: Sequence[Variant], watch: Watch) -> None:
        """Follow a stretch until every variant has settled, and score each."""
        waiting = {one.label: one for one in going}
        keys = KeyWatch.of_readers(self.me.client, self.me.seed, going[0].training.request.readers)
        while waiting:
            keys.look()
            seen: dict[str, Snapshot] = {}
            for label, one in list(waiting.items()):
                latest = one.training.latest
                assert latest is not None
                seen[label] = snapshot = take_snapshot(self.me.client, latest)
                one.note(snapshot)
                if snapshot.over:
                    part = one.training.settle(latest, follow_to_end(self.me.client, latest))
                    one.costs[-1] = paid_for(part.task)
                    one.complete(latest, part.task)
                    one.state = part.trained.state
                    one.scores.append(Rule().measure(one.training.given, one.state))
                    del waiting[label]
            watch(seen)
            time.sleep(POLL_SECONDS)
