"""Refusing a call of `solvent.train` that lacks budget or consent, before the slow comparison with PyTorch.

It works as `solvent.ml.submitter.engine.early_refusal` does, but an earlier call may have paid. So the comparison is
postponed until the training is identified.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.submitter.engine.early_refusal import estimate_quote
from solvent.ml.submitter.engine.publication import lacks_consent, require_consent
from solvent.ml.submitter.plan import Plan, Single, Stops
from solvent.ml.submitter.train_call.call import Payer
from solvent.ml.submitter.train_call.open_run import require_within_cap
from solvent.ml.submitter.train_call.reuse.search import RequestedTraining
from solvent.ml.training.bundle import BundleRecord


def identify_within_budget(
    payer: Payer, objects: UserObjects, identify: Callable[[UserObjects], RequestedTraining], stops: Sequence[int] = ()
) -> RequestedTraining:
    """Return ``identify(objects)``, which compiles and compares the training.

    :param stops: the updates after which a task must end, if there are several tasks.
    :raises BudgetExceeded: without a comparison, if the training is not paid for and costs more than the budget.
    :raises InvalidRequest: in the same way, if it would be published unasked.
    """
    estimate = _Estimate(payer, stops)
    may_only_resume = lacks_consent(payer.client, payer.request)
    requested = identify(replace(objects, may_compare=(lambda _: False) if may_only_resume else estimate.is_within_cap))
    if not may_only_resume and not estimate.has_exceeded_cap:
        return requested
    if not requested.is_paid:
        require_consent(payer.client, payer.request)
        require_within_cap(payer, requested)
    return identify(objects)  # nothing is paid or loaded without the comparison


@dataclass
class _Estimate:
    """Compares the price of a training's programs with the payer's budget. Mutable."""

    payer: Payer
    stops: Sequence[int]
    has_exceeded_cap: bool = False

    def is_within_cap(self, record: BundleRecord) -> bool:
        budget = self.payer.budget
        if budget is None:
            return True
        quote = estimate_quote(self.payer.client, self.payer.request, self._plan(record), record)
        is_within = quote is None or quote.total <= budget
        self.has_exceeded_cap |= not is_within
        return is_within

    def _plan(self, record: BundleRecord) -> Plan:
        if len(self.stops) < 2:
            return Single()
        updates = self.stops[-1]  # each may take several of the task's steps
        return Stops(tuple(stop * record.steps // updates for stop in self.stops))
