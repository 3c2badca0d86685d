"""How many step programs a request's tasks may have on a network, and refusing a compiled task that has more."""

from __future__ import annotations

from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.submitter.errors import InvalidRequest, UnsupportedRuntime
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.request import Request
from solvent.ml.training.program_limit import ProgramLimit
from solvent.runtime.pallets import system, tasks
from solvent.runtime.vm.plan import is_plan

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

REMEDY = (
    "Nothing was paid. Submit its task file instead, or compile that with `solvent task compile --one-program`. For a "
    "recorded loop, give all batches one shape"
)


def choose_limit(client: Client, request: Request) -> ProgramLimit:
    """Return the limit under which a training is compiled for a request on the client's network."""
    if request.mode != tasks.EXACT:
        return ProgramLimit.TOLERANT
    try:
        version = require_task_runtime(client)
    except UnsupportedRuntime:  # pricing reports that, and a paid result can still be loaded
        version = client.read(system.RUNTIME_VERSION)
    if version < tasks.PLANS_SINCE:
        return ProgramLimit.OLD_RUNTIME
    return ProgramLimit.PRIVATE if request.readers else ProgramLimit.NONE


def require_within_limit(bundle: Bundle, limit: ProgramLimit) -> None:
    """Raise `InvalidRequest` if a bundle, which may have been compiled for other terms, exceeds a limit."""
    if not is_plan(bundle.record.train) or limit is ProgramLimit.NONE:
        return
    if limit is not ProgramLimit.PRIVATE:
        count = len(bundle.programs.programs)
        raise InvalidRequest(f"the compiled task has {count} step programs, and {limit.reason}. {REMEDY}")
    if bundle.shows_lengths:
        raise InvalidRequest(
            "the compiled task has step programs for several lengths of rows. Their order is public, so it would show "
            f"how long the sequences of each step are, even with `readers`. {REMEDY}"
        )
