"""Operator coverage benchmark: which PyTorch operators public models call, and how many the capture can lower.

The capture traces every model in its own process, with memory and time limits. The main result is the share of models
whose operators are all supported.
"""

from __future__ import annotations

import importlib.util
import resource
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any

from solvent.bench.helper_process import start_helper
from solvent.bench.report import Progress, Report, Table
from solvent.bench.training.public_models import LIBRARIES, PublicModel, list_models
from solvent.runtime.errors import SolventError

MEMORY, SECONDS = 8 << 30, 240
"""Bounds on the tracing of one model."""
QUICK = 12
"""With ``--quick``, one in this many models is traced."""
SHOWN = 40


@dataclass(frozen=True, slots=True)
class ModelCoverage:
    """What one model calls, and what of that is refused, with the reason; ``failed`` says why it was not traced."""

    model: PublicModel
    operators: tuple[str, ...] = ()
    refused: tuple[tuple[str, str], ...] = ()
    failed: str = ""

    @property
    def lowers(self) -> bool:
        return not self.refused and not self.failed

    @property
    def summary(self) -> str:
        """The outcome, in one line."""
        return self.failed or "; ".join(why for _, why in self.refused) or "all operators have rules"


class NothingChosen(SolventError):
    """No model has the requested name, or its library is not installed."""


def run(quick: bool, progress: Progress, only: str = "", models: Sequence[PublicModel] | None = None) -> Report:
    """Trace all models whose libraries are here, or those of one library, or one; or the given ones."""
    chosen = [model for model in models or list_models() if only in ("", model.library, model.name)]
    if not chosen:
        raise NothingChosen(f"no library or architecture is named {only!r}; libraries are {', '.join(LIBRARIES)}")
    missing = [] if models else sorted({model.library for model in chosen if not _is_installed(model.library)})
    present = [model for model in chosen if model.library not in missing]
    if not present:
        raise NothingChosen("; ".join(map(_advice, missing)))
    present = present[::QUICK] if quick and not only and models is None else present
    outcomes = []
    with _one_thread():
        _load({model.library for model in present})
        for number, model in enumerate(present, 1):
            outcomes.append(examine(model))
            progress(f"{number} of {len(present)}: {model.library} {model.name}: {outcomes[-1].summary}")
    return _report(outcomes, missing)


def _advice(library: str) -> str:
    return f"{library} is not installed: pip install {LIBRARIES[library].replace('_', '-')}"


def _is_installed(library: str) -> bool:
    return importlib.util.find_spec(LIBRARIES[library]) is not None


@contextmanager
def _one_thread() -> Iterator[None]:
    """Limit PyTorch to one thread, since a process with more cannot be forked safely."""
    import torch

    before = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        yield
    finally:
        torch.set_num_threads(before)


def _load(libraries: set[str]) -> None:
    """Import what all models need, and trace a small one: the processes of the others inherit that."""
    import torch

    from solvent.bench.training.operator_use import list_operators

    for name in libraries & {*LIBRARIES}:
        importlib.import_module(LIBRARIES[name])
    if "transformers" in libraries:
        importlib.import_module("transformers.models.auto.modeling_auto")
        importlib.import_module("transformers.modeling_utils")
    list_operators(torch.nn.Linear(2, 2), {"": torch.zeros(2, 2)})


def examine(model: PublicModel) -> ModelCoverage:
    """Trace one model in a process of its own."""
    process, connection = start_helper(_examine, model, method="fork")
    try:
        result: Any = connection.recv() if connection.poll(SECONDS) else f"not traced within {SECONDS} seconds"
    except EOFError:
        result = f"not traced within {MEMORY >> 30} GiB"
    finally:
        process.kill()
        process.join()
    return ModelCoverage(model, failed=result) if isinstance(result, str) else ModelCoverage(model, *result)


def _examine(answer: Connection, model: PublicModel) -> None:
    from solvent.bench.training.operator_use import list_operators

    resource.setrlimit(resource.RLIMIT_AS, (MEMORY, MEMORY))
    try:
        use = list_operators(*model.build())
        answer.send((tuple(sorted(use.operators)), tuple(use.refused.items())))
    except Exception as error:  # whatever a library raises
        answer.send(f"{type(error).__name__}: {error}".splitlines()[0])


def _report(outcomes: Sequence[ModelCoverage], missing: Sequence[str]) -> Report:
    traced = [outcome for outcome in outcomes if not outcome.failed]
    calls = Counter(name for outcome in traced for name in outcome.operators)
    refusals = Counter(name for outcome in traced for name, _ in outcome.refused)
    order = sorted({*calls, *refusals}, key=lambda name: (-refusals[name], -calls[name], name))
    libraries = sorted({outcome.model.library for outcome in traced})
    shares = {
        library: _share([outcome for outcome in traced if outcome.model.library == library]) for library in libraries
    }
    whole = _share(traced)
    failed = {f"{outcome.model.library} {outcome.model.name}": outcome.failed for outcome in outcomes if outcome.failed}
    figures = {
        "models": whole[1],
        "lowered": whole[0],
        "libraries": {library: {"models": of, "lowered": lowered} for library, (lowered, of) in shares.items()},
        "operators": {name: {"models": calls[name], "refused": refusals[name]} for name in order},
        "refused": {
            f"{outcome.model.library} {outcome.model.name}": dict(outcome.refused)
            for outcome in traced
            if outcome.refused
        },
        "failed": failed,
        "missing": list(missing),
    }
    rows = [(name, str(calls[name]), str(refusals[name])) for name in order]
    tables = (
        Table("Operators by use", ("operator", ">models", ">unsupported in"), tuple(rows[:SHOWN])),
        Table(
            "Models whose operators are all supported",
            ("library", ">models", ">of"),
            tuple((name, str(lowered), str(of)) for name, (lowered, of) in (*shares.items(), ("all", whole))),
        ),
    )
    remarks = [*map(_advice, missing)]
    remarks += [f"{name} was skipped: {why}" for name, why in failed.items()]
    return Report("operators", figures, tables, tuple(remarks))


def _share(outcomes: Sequence[ModelCoverage]) -> tuple[int, int]:
    return sum(outcome.lowers for outcome in outcomes), len(outcomes)
