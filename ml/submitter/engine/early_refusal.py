"""Refusing an unsupported runtime before the compilation, and a small budget before the slow comparison with PyTorch.

The compiler asks whether to compare as soon as it has the programs. Only an estimate is possible then, so the estimate
never refuses: it only postpones the comparison until the work has its real quote.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, TypeVar

from solvent.client import Client
from solvent.ml import training
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.capture.host.child_process import MAY_COMPARE
from solvent.ml.submitter.accounting.task_names import has_sent_tasks
from solvent.ml.submitter.engine.builder import Builder
from solvent.ml.submitter.engine.quote import Quote
from solvent.ml.submitter.errors import UnsupportedRuntime
from solvent.ml.submitter.plan import ONLY_VARIANT, Parts, Plan, Single
from solvent.ml.submitter.pricing.task_runtime import require_task_runtime
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import patiently
from solvent.runtime.errors import SolventError

if TYPE_CHECKING:
    from solvent.ml.training.bundle import BundleRecord

Compiled = TypeVar("Compiled")


def require_task_runtime_unless_resumable(client: Client) -> None:
    """Do as `require_task_runtime` if this machine has sent nothing to the chain.

    Otherwise the call may be paid already, and only its compiled program can tell.
    """
    try:
        patiently(client, partial(require_task_runtime, client))
    except UnsupportedRuntime:
        if not has_sent_tasks(client):
            raise


def compile_within_budget(
    client: Client,
    request: Request,
    plan: Plan,
    budget: int | None,
    compile_work: Callable[[], Compiled],
    require_affordable: Callable[[Compiled], object],
) -> Compiled:
    """Return ``compile_work()``, which compiles a task and compares it if `MAY_COMPARE` allows that.

    :param require_affordable: gets a result that was not compared, and raises `BudgetExceeded` by its real quote.
    """
    if budget is None:
        return compile_work()
    estimated_plan = plan if isinstance(plan, Parts) else Single()  # other plans need several compilations
    is_postponed = False

    def may_compare(record: BundleRecord) -> bool:
        nonlocal is_postponed
        if not is_postponed:
            quote = estimate_quote(client, request, estimated_plan, record)
            is_postponed = quote is not None and quote.total > budget
        return not is_postponed

    token = MAY_COMPARE.set(may_compare)
    try:
        compiled = compile_work()
    finally:
        MAY_COMPARE.reset(token)
    if not is_postponed:
        return compiled
    require_affordable(compiled)
    del compiled  # a run holds its name until then
    return compile_work()  # nothing is paid without the comparison


def estimate_quote(client: Client, request: Request, plan: Plan, record: BundleRecord) -> Quote | None:
    """Price programs without samples and weights, as those of a model on the meta device are.

    Returns None if that fails. The real pricing then reports the reason.
    """
    request = replace(request, start=Start(until=request.start.until))
    with TemporaryDirectory(prefix="solvent-") as scratch:
        folder = Path(scratch)
        try:
            training.bundle.save_bundle(folder, record, data={}, test={}, scalars=b"")
            bundles = {ONLY_VARIANT: training.bundle.Bundle(folder, record)}
            return Builder(plan, client, folder, request, bundles).quote()
        except SolventError:
            return None
