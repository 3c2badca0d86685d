"""Every way to play a role: honestly, or as one of the adversaries that the market must catch.

One table, `SENTENCES`: role, name, and what it does in a sentence, as ``solvent worker ROLE --help`` prints it. The
modules `cheats`, `verifiers`, `whistleblowers` and `silence` turn these names into subclasses of the honest workers.
`docs/adversaries.md` says who catches each of them, and what that costs it.
"""

from __future__ import annotations

from typing import TypeVar

from solvent.moved import forward

__getattr__ = forward(__name__)
T = TypeVar("T")

HONEST, SILENT, GARBLING = "honest", "silent", "garble"
SOLVER, VERIFIER, WHISTLEBLOWER = "solver", "verifier", "whistleblower"

SENTENCES: dict[str, dict[str, str]] = {
    SOLVER: {
        HONEST: "Trains as the task says.",
        "lazy": "Trains nothing: every checkpoint is the initial state.",
        "stolen": "Claims the model of an earlier task, with checkpoints on the straight line to it.",
        "infinitesimal": "Creeps towards a stolen model in steps that no tolerance would notice, and jumps at the end.",
        "blindfold": "Trains every second segment really, and jumps towards a stolen model in the others.",
        "stale": "Hands in the proof of an earlier task.",
        "wrong-start": "Trains rightly, from initial weights of its own choice.",
        "wrong-order": "Trains rightly, on the samples in an order of its own.",
        "wrong-rate": "Trains rightly, at half the learning rate.",
        "nudge": "Trains rightly, at a learning rate that is 1 % too high.",
        "skip-step": "Leaves out the update of one step.",
        "skip": "Leaves out one segment, which only it knows.",
        "leap": "Nearly kills the model in one segment, so that what is left to train hardly changes it.",
        "understate": "Does so, and says of a tolerant task that the segment hardly moved it.",
        "corrupt": "Gets one multiplication wrong.",
        "withhold": "Trains rightly, and shows nobody its states.",
        GARBLING: "Gets one multiplication wrong, and answers what fits nothing (--silent-at says where).",
        SILENT: "Gets one multiplication wrong, and falls silent (--silent-at).",
    },
    VERIFIER: {
        HONEST: "Replays what it draws, and says what it found.",
        "rubber-stamp": "Passes everything unseen, with a witness that it made up.",
        "accomplice": "Does so with the proofs of a friend (--friend), and replays all others.",
        "copy": "Replays what it draws once, and takes the noisy replays of a tolerant task from another's report.",
        "accuse": "Fails what is right, and plays the accusation to its end.",
        "acquit": "Replays, and passes what is wrong.",
        "false-witness": "Passes what is right with a witness of wrong states, and defends that.",
        "false-alarm": "Shows a false witness without being forced, so that a friend may find the error.",
        "false-fit": "Calls tolerant tasks fit without measuring them.",
        "false-unfit": "Calls tolerant tasks unfit that are fit, and defends that.",
        SILENT: "Falls silent (--silent-at).",
    },
    WHISTLEBLOWER: {
        HONEST: "Re-runs what verifiers passed, and challenges what is wrong.",
        "accuse": "Challenges what is right, and plays the accusation to its end.",
        "sham": "Challenges the false proof of a friend as soon as others do, to have a share of the reward.",
        SILENT: "Commits to a challenge of what is right, and never opens it; or falls silent later (--silent-at).",
    },
}

STAGES: dict[str, tuple[str, ...]] = {
    SOLVER: (
        "segment-root", "accept", "register-proof", "place-state", "reveal", "step-root", "post-chunk", "trace-root",
        "post-group", "open-operand", "open-value", "contest",
    ),
    VERIFIER: (
        "submit-verdict", "accept-audit", "open-witness", "expose", "open", "select", "select-element",
        "select-operand",
    ),
    WHISTLEBLOWER: ("reveal", "select", "select-element", "select-operand"),
}  # fmt: skip
"""Where a silent party may fall silent, the usual place first: calls, and moves in disputes, as
`solvent.ml.adversaries.silence.stage_of` names them."""


def falls_silent_at(role: str, strategy: str, stage: str = "") -> str:
    """Where an adversary says nothing, or what fits nothing: at a ``stage`` that was asked for, else where its strategy
    usually does."""
    return stage or (STAGES[role][0] if strategy in (SILENT, GARBLING) else "")


def become(honest: object, deviant: type[T]) -> T:
    """Give an honest worker or session the methods of a ``deviant`` subclass, and return it. If it is of another
    subclass already, it keeps that one's methods too."""
    own = type(honest)
    if not issubclass(own, deviant):
        both = deviant if issubclass(deviant, own) else type(own.__name__, (own, deviant), {})
        object.__setattr__(honest, "__class__", both)
    assert isinstance(honest, deviant)
    return honest
