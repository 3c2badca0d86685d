"""A long training cut into parts: how they are priced before the first one, and when the model is good enough for no
more of them."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.ml.submitter.errors import NotMeasurable, WrongRequest
from solvent.ml.submitter.snapshots import take_snapshot
from solvent.ml.submitter.stacking import Part, Start, choose_steps, resumes, with_init
from solvent.ml.submitter.terms import Request, make_offer, price_fairly, spec_of
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets.tasks import Estimate

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors


class Score(NamedTuple):
    """What is known of a model: its accuracy on the test set or, where that has no classes, its loss there."""

    accuracy: float | None
    loss: float | None

    @property
    def merit(self) -> float:
        """More is better."""
        return self.accuracy if self.accuracy is not None else -(self.loss or 0.0)

    def __str__(self) -> str:
        known = [f"test accuracy {self.accuracy:.2%}"] if self.accuracy is not None else []
        known += [f"loss {self.loss:.4f} on the test set"] if self.loss is not None else []
        return " and ".join(known) or "no test set to score it on"


class Rule(NamedTuple):
    """When a model is good enough: at this accuracy, or below this loss. Without either, never."""

    accuracy: float | None = None
    loss: float | None = None

    def measure(self, bundle: Bundle, state: Tensors, threads: int = 1) -> Score:
        """Score the model in a training state."""
        accuracy = bundle.accuracy(state, threads)
        needs_loss = accuracy is None or self.loss is not None
        return Score(accuracy, bundle.held_out_loss(state, threads) if needs_loss else None)

    def is_met(self, score: Score) -> bool:
        return (self.accuracy is not None and score.accuracy is not None and score.accuracy >= self.accuracy) or (
            self.loss is not None and score.loss is not None and score.loss < self.loss
        )

    def require_measurable(self, bundle: Bundle, threads: int = 1) -> None:
        """Raises `NotMeasurable` where the bundle has nothing to measure this by."""
        if self == (None, None):
            return
        score, record = self.measure(bundle, bundle.blank_state(), threads), bundle.record
        if self.loss is not None and score.loss is None:
            raise NotMeasurable(
                f"`loss` needs a test set of at least one batch; this file has {record.test_samples} samples in "
                f"it, and batches of {record.batch_size}"
            )
        if self.accuracy is not None and score.accuracy is None:
            instead = "; `loss=LOSS` works here" if score.loss is not None else ""
            raise NotMeasurable(
                f"`accuracy` needs a test set whose targets are classes, and this file has none{instead}"
            )


class Plan(NamedTuple):
    """What is to be done of a schedule: from step ``first`` on, in parts that end at ``ends``. ``begun`` is the latest
    part that is on chain already, if this training goes on."""

    first: int
    ends: tuple[int, ...]
    begun: bytes | None

    @property
    def parts(self) -> list[tuple[int, int]]:
        return list(pairwise((self.first, *self.ends)))


def make_plan(client: Client, given: Bundle, start: Start, part: int | None = None) -> Plan:
    """Cut what is to be done into parts of ``part`` steps, a fifth of the schedule without. Raises `UnknownTask`, or
    `WrongRequest` where no whole model could come of them."""
    if not given.is_whole:
        raise WrongRequest(
            "the model of each part is written here, which takes what stayed at home: give the folder in which the "
            "task was compiled, and not its URL"
        )
    whole, base, begun = given.record.steps, start.base, None
    if start.continues is not None and base is not None and start.first_step is None:
        spec = take_snapshot(client, base).task.spec
        begun = base if resumes(given, base, spec) else None
    if begun is None:
        first, last = choose_steps(whole, start)
    else:
        first, last = spec.first_step + spec.steps, min(start.until or whole, whole)
    length = part or -(-whole // 5)
    return Plan(first, tuple(min(end, last) for end in range(first + length, last + length, length)), begun)


def most_of(estimate: Estimate) -> int:
    """What a task costs at most if it settles: the listing fee then comes back."""
    return estimate.escrow - estimate.listing_fee


def price_parts(client: Client, given: Bundle, plan: Plan, request: Request) -> list[int]:
    """The most that every part may cost, if it settles. Raises `DoesNotFit`."""
    bare, by_length, fees = with_init(given, b""), dict[int, int](), list[int]()
    for first, last in plan.parts:
        steps = last - first
        if not fees and plan.begun is None:
            offer = make_offer(client, given, replace(request, start=replace(request.start, until=last)))
            fees.append(most_of(offer.estimate))
            continue
        if steps not in by_length:
            part = Part(bytes(32), EMPTY_STATE_ROOT, first, steps, None)  # the task before it has no name yet
            by_length[steps] = most_of(price_fairly(client, bare, spec_of(client, bare, request, part))[1])
        fees.append(by_length[steps])
    return fees
