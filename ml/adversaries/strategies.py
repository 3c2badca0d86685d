"""The catalogue of worker strategies: honest play, and the adversaries that the market must catch.

`SENTENCES` describes each strategy by role and name, as ``solvent worker ROLE --help`` prints it. The modules `cheats`,
`verifiers`, `whistleblowers` and `silence` turn these names into subclasses of the honest workers.
``solvent bench adversaries`` prints who catches each adversary, and what it loses.
"""

from __future__ import annotations

from typing import TypeVar

T = TypeVar("T")

HONEST, SILENT, GARBLING = "honest", "silent", "garble"
SOLVER, VERIFIER, WHISTLEBLOWER = "solver", "verifier", "whistleblower"

SENTENCES: dict[str, dict[str, str]] = {
    SOLVER: {
        HONEST: "Trains as the task specifies.",
        "lazy": "Trains nothing: every checkpoint is the initial state.",
        "stolen": "Claims an earlier task's model, with linearly interpolated checkpoints.",
        "infinitesimal": "Moves towards a stolen model in steps below any tolerance, then jumps to it.",
        "blindfold": "Trains every second segment, and jumps towards a stolen model in the others.",
        "stale": "Submits the proof of an earlier task.",
        "wrong-start": "Trains correctly, but from its own initial weights.",
        "wrong-order": "Trains correctly, but in its own sample order.",
        "wrong-rate": "Trains correctly, but at half the learning rate.",
        "nudge": "Trains correctly, but at a learning rate that is 1 % too high.",
        "skip-step": "Skips the update of one step.",
        "skip": "Skips one secretly chosen segment.",
        "leap": "Collapses the weights in one segment, so that later segments barely change them.",
        "understate": "Like leap, and understates that segment's magnitude in a tolerant task.",
        "corrupt": "Gets one multiplication wrong.",
        "withhold": "Trains correctly, but withholds its checkpoints.",
        GARBLING: "Gets one multiplication wrong, and sends invalid dispute moves (at --silent-at).",
        SILENT: "Gets one multiplication wrong, and stops responding (at --silent-at).",
    },
    VERIFIER: {
        HONEST: "Replays the segments that it draws, and reports the result.",
        "rubber-stamp": "Passes every proof without replaying it, with a made-up witness.",
        "accomplice": "Rubber-stamps the proofs of one solver (--accomplice-of), and replays all others.",
        "copy": "Replays exactly, but copies a tolerant task's noisy replays from another verifier.",
        "accuse": "Fails correct proofs, and plays the dispute to its end.",
        "acquit": "Replays, but passes incorrect proofs.",
        "false-witness": "Passes correct proofs with a false witness, and defends it.",
        "false-alarm": "Posts a false witness without a forced error, so that an accomplice can find it.",
        "false-fit": "Reports tolerant tasks as fit without profiling them.",
        "false-unfit": "Reports fit tolerant tasks as unfit, and defends that.",
        SILENT: "Stops responding (at --silent-at).",
    },
    WHISTLEBLOWER: {
        HONEST: "Rechecks passed proofs, and challenges incorrect ones.",
        "accuse": "Challenges correct proofs, and plays the dispute to its end.",
        "sham": "Challenges an accomplice's false proof once others do, to share the reward.",
        SILENT: "Commits to a false challenge and never reveals it, or stops responding later (--silent-at).",
    },
}

STAGES: dict[str, tuple[str, ...]] = {
    SOLVER: (
        "segment-root",
        "accept",
        "register-proof",
        "place-state",
        "reveal",
        "step-root",
        "post-chunk",
        "trace-root",
        "post-group",
        "open-operand",
        "open-value",
        "contest",
    ),
    VERIFIER: (
        "submit-verdict",
        "accept-audit",
        "open-witness",
        "expose",
        "open",
        "select",
        "select-element",
        "select-operand",
    ),
    WHISTLEBLOWER: ("reveal", "select", "select-element", "select-operand"),
}
"""The stages at which each role can go silent, the default first. `silence.stage_of` names calls and moves so."""


def falls_silent_at(role: str, strategy: str, stage: str = "") -> str:
    """Return the stage at which an adversary goes silent or sends invalid moves: ``stage``, or its default."""
    return stage or (STAGES[role][0] if strategy in (SILENT, GARBLING) else "")


def become(honest: object, deviant: type[T]) -> T:
    """Give an honest worker or session the methods of a ``deviant`` subclass, and return it.

    If it already belongs to another subclass, it keeps that one's methods too.
    """
    own = type(honest)
    if not issubclass(own, deviant):
        both = deviant if issubclass(deviant, own) else type(own.__name__, (own, deviant), {})
        object.__setattr__(honest, "__class__", both)
    assert isinstance(honest, deviant)
    return honest
