"""The accounts and cases of the adversary scenarios (`solvent.bench.market.adversary_scenarios`)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from solvent.ml.adversaries.strategies import (
    GARBLING,
    HONEST,
    SENTENCES,
    SILENT,
    SOLVER,
    STAGES,
    VERIFIER,
    WHISTLEBLOWER,
)

SUBMITTER = "Submitter"
HONEST_NAMES = {SOLVER: ("Solver",), VERIFIER: ("Verifier", "Veronica"), WHISTLEBLOWER: ("Whistleblower",)}
ADVERSARIES = {SOLVER: "Mallory", VERIFIER: "Malvin", WHISTLEBLOWER: "Mallow"}
"""The adversaries. They are judged together, because one may win what another loses."""
HOLDERS = ("Holder1", "Holder2", "Holder3")
ACCOUNT_NAMES = (
    SUBMITTER,
    *(name for names in HONEST_NAMES.values() for name in names),
    *ADVERSARIES.values(),
    *HOLDERS,
)


class Setting(NamedTuple):
    """The network and task of a scenario.

    ``holders`` adds storage providers, and a ``precision`` makes the task tolerant. Every segment is audited, unless
    the task ``is_long``: then each step is a segment, and a verifier draws one.
    """

    holders: bool = False
    precision: str = ""
    verifiers: int = 1
    is_long: bool = False


EXACT = Setting()
FINE = Setting(precision="fp32")
MIDDLE = Setting(precision="tf32")
COARSE = Setting(precision="bf16")
LONG = COARSE._replace(is_long=True)


@dataclass(frozen=True)
class Case:
    """One adversary, with its accomplices as (role, strategy) pairs in ``accomplices``. If it ``escapes``, its error is
    within the tolerance and passes."""

    role: str
    strategy: str
    silent_at: str = ""
    accomplices: tuple[tuple[str, str], ...] = ()
    setting: Setting = EXACT
    escapes: bool = False

    @property
    def hides(self) -> bool:
        """Whether the scenario requires that no verifier draws the false segment."""
        return self.strategy == "understate" and self.setting.is_long

    @property
    def title(self) -> str:
        """The case's name in tables."""
        at = f" at {self.silent_at}" if self.silent_at else ""
        with_whom = "".join(f" + {strategy} {role}" for role, strategy in self.accomplices)
        mode = f", {self.setting.precision}" if self.setting.precision else ""
        return f"{self.strategy} {self.role}{at}{with_whom}{mode}"


UNTRAINED = ("lazy", "stolen", "infinitesimal", "blindfold", "stale", "skip")
"""Solvers whose checkpoints do not come from training."""
LEAPING = ("leap", "understate")
"""Solvers with one false segment that saves all the work, and must be found among many."""
ABANDONED = {"open-value": "lazy", "open-operand": "wrong-rate"}
"""Dispute stages that only these solvers reach. At the other stages, a solver with one wrong multiplication stops."""
ELSEWHERE = ("place-state", "contest")
"""Solver stages that need another setting."""
ANSWERS = ("segment-root", "reveal", "step-root", "post-chunk", "trace-root", "post-group")
"""The solver's stages in a dispute about one wrong multiplication: every level of the bisection."""
PROFILERS = ("false-fit", "false-unfit")
"""Verifiers that lie about a task before anybody trains it."""
TOLERANT = (
    *(Case(SOLVER, name, setting=COARSE) for name in UNTRAINED),
    *(Case(SOLVER, name, setting=LONG) for name in LEAPING),
    Case(SOLVER, "skip", setting=MIDDLE),
    Case(SOLVER, "wrong-rate", setting=FINE),
    Case(SOLVER, "skip-step", setting=FINE),
    Case(SOLVER, "skip-step", setting=COARSE, escapes=True),
    Case(SOLVER, "nudge", setting=COARSE, escapes=True),
    Case(SOLVER, SILENT, "contest", ((VERIFIER, "accuse"),), FINE),
    Case(VERIFIER, "rubber-stamp", setting=COARSE),
    Case(VERIFIER, "accuse", setting=FINE),
    Case(VERIFIER, "copy", setting=COARSE._replace(verifiers=2)),
    Case(VERIFIER, "accomplice", accomplices=((SOLVER, "skip"),), setting=COARSE),
    *(Case(VERIFIER, name, setting=COARSE) for name in PROFILERS),
)
"""Cases on tolerant tasks (docs/design/tolerance.md)."""
CASES = (
    *(Case(SOLVER, name) for name in SENTENCES[SOLVER] if name not in (HONEST, SILENT, GARBLING, "withhold")),
    *(Case(SOLVER, GARBLING, stage) for stage in ANSWERS),
    *(Case(SOLVER, ABANDONED.get(stage, SILENT), stage) for stage in STAGES[SOLVER] if stage not in ELSEWHERE),
    Case(SOLVER, "withhold", setting=Setting(holders=True)),
    Case(SOLVER, "withhold", accomplices=((VERIFIER, "rubber-stamp"),), setting=Setting(holders=True)),
    Case(VERIFIER, "rubber-stamp"),
    Case(VERIFIER, "accomplice", accomplices=((SOLVER, "corrupt"),)),
    Case(VERIFIER, "accuse"),
    Case(VERIFIER, "acquit", accomplices=((SOLVER, "corrupt"),)),
    Case(VERIFIER, "false-witness"),
    Case(VERIFIER, "false-alarm"),
    *(Case(VERIFIER, SILENT, stage) for stage in STAGES[VERIFIER][:3]),
    Case(VERIFIER, "false-witness", "expose"),  # a verifier must expose only if somebody bets against its witness
    *(Case(VERIFIER, SILENT, stage, ((SOLVER, "corrupt"),)) for stage in STAGES[VERIFIER][4:7]),
    Case(VERIFIER, "accuse", "select-operand"),
    Case(WHISTLEBLOWER, "accuse"),
    Case(WHISTLEBLOWER, "sham", accomplices=((SOLVER, "corrupt"),)),
    Case(WHISTLEBLOWER, "sham", accomplices=((SOLVER, "corrupt"), (VERIFIER, "accomplice"))),
    *(Case(WHISTLEBLOWER, SILENT, stage) for stage in STAGES[WHISTLEBLOWER]),
    *TOLERANT,
)
"""Every strategy in `SENTENCES`, and a missed deadline at every stage."""
