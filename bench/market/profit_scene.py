"""Who plays, what is true, and the state of a game as people see it.

Nobody computes. The `Truth` is what computing would show: which segments a solver got wrong, whose witness is made up,
whether the task's data can be had.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from solvent.bench.market.profit_chain import TOKEN, Rules, account
from solvent.runtime.codec import Record
from solvent.runtime.trees import hash_tagged

SUBMITTER, STRANGER = "//Submitter", "//Stranger"
WATCHMAN = "//Watchman"
"""Looks at every proof and every witness."""
SOLVERS = ("//Solver0", "//Solver1")
VERIFIERS = ("//Verifier0", "//Verifier1", "//Verifier2")
HOLDERS = tuple(f"//Holder{number}" for number in range(5))
PEOPLE = (SUBMITTER, *SOLVERS, *VERIFIERS, WATCHMAN, STRANGER)
NAMES = {account(name): name for name in (*PEOPLE, *HOLDERS)}
BOND, ASK = 2_000 * TOKEN, 10**3
"""What workers have bonded, and what they ask for a unit of gas."""
FALSE, SALT = b"f" * 32, b"s" * 32
Act = tuple[str, Record]


@dataclass
class Truth:
    """What computing would show. Mutable: people lie as a game goes on."""

    has_data: bool
    wrong: set[int] = field(default_factory=set)
    """Segments that end elsewhere than the proof says."""
    misstated: set[int] = field(default_factory=set)
    """Segments of a tolerant task that moved the state farther than the proof says."""
    made_up: set[str] = field(default_factory=set)
    """Verifiers that have passed their audit without a replay."""
    accusing: set[str] = field(default_factory=set)
    """Verifiers that call a true segment false, or a task unfit that is not."""
    openings: dict[bytes, Callable[[int], Record]] = field(default_factory=dict)
    """Commitment to a challenge -> the call that opens it, from its number."""

    def forget(self) -> None:
        """Another solver begins from the start."""
        for lies in (self.wrong, self.misstated, self.made_up, self.accusing):
            lies.clear()


@cache
def secret(purpose: str, who: str) -> bytes:
    """What somebody draws by lot."""
    return hash_tagged(b"bench:secret", f"{purpose} {who}".encode())


@dataclass
class Scene:
    """The state of a game as people see it. ``name`` is the task's."""

    rules: Rules
    state: Any
    name: bytes
    truth: Truth

    @property
    def task(self) -> Any:
        return self.rules.tasks.TASKS.get(self.state, self.name)

    @property
    def is_tolerant(self) -> bool:
        return bool(self.task.spec.mode == "tolerant")

    @property
    def profile(self) -> Any:
        """What is known of the latest measurement of the task's noise, while anybody waits for it."""
        latest = self.rules.profiles.LATEST.get(self.state, self.name)
        if self.task.status != "profiling" or self.task.deadline or latest is None:
            return None
        return self.rules.profiles.PROFILES.get(self.state, self.rules.profiles.ProfileKey(self.name, latest))

    @property
    def profiler(self) -> str:
        """Who measures that, or nobody."""
        return NAMES[self.rules.profiles.LATEST.get(self.state, self.name)] if self.profile else ""

    @property
    def board(self) -> Any:
        """The audits of a proof that is at stake, or none."""
        found = self.rules.proofs.AUDITS.get(self.state, self.name)
        return found if found is not None and self.task.status in self.rules.proofs.LIVE_STATUSES else None

    def moment(self) -> str:
        """Where the task is: its status, or what happens about its proof."""
        board = self.board
        return str(self.task.status if board is None else board.phase)

    def moments(self) -> list[tuple[str, str]]:
        """Who may choose now, and at which moment: everybody where the task is, and verifiers where their audit is."""
        board, moment = self.board, self.moment()
        due = (audit for audit in (board.audits if board else ()) if audit.status in ("opened", "called", "failed"))
        return [(moment, who) for who in PEOPLE] + [(f"audit {one.status}", NAMES[one.verifier]) for one in due]

    def roots(self, audit: Any, is_true: bool) -> tuple[bytes, ...]:
        """The states at the inner steps of an audit."""
        count = len(self.rules.proofs.witnessed_steps(self.task.spec, audit.segments))
        return tuple(hash_tagged(b"bench:root", f"{is_true} {number}".encode()) for number in range(count))

    def witness(self, audit: Any, is_true: bool = True) -> bytes:
        """The true witness of an audit, or the one that its verifier stands by."""
        is_made_up = not is_true and NAMES[audit.verifier] in self.truth.made_up
        root: bytes = self.rules.proofs.witness_root(audit.verifier, self.roots(audit, not is_made_up))
        return root

    def round(self, place: int) -> Any:
        """The bets about an audit."""
        key = self.rules.jackpot.RoundKey(self.name, self.board.attempt, place)
        return self.rules.jackpot.ROUNDS.get(self.state, key)
