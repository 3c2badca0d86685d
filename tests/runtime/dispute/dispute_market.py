"""A market whose task has a real program, so that disputes can be played to the end."""

from __future__ import annotations

from functools import cache
from typing import Any

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.reference import Inputs, ReferenceTracer, WrongOperand
from solvent.runtime.codec import replace
from solvent.runtime.commitments import data_tree, tensor_root
from solvent.runtime.pallets import disputes, proofs, tasks
from solvent.runtime.vm.check import check_program
from tests.runtime.dispute.toy import floats
from tests.runtime.market.market import NAMES, SPEC, SUBMITTER, WHISTLEBLOWERS, Market, init_program, training_program
from tests.support.chain import account

SAMPLES = [(floats(*[0.25 * (row - k) for k in range(4)]),) for row in range(5)]
SCALARS = floats(0.5, 0.25, 0.125, 0.0625)
REAL = replace(
    SPEC,
    data=replace(
        SPEC.data, root=data_tree([[tensor_root(x) for x in fields] for fields in SAMPLES]).root, sample_count=5
    ),
    scalars_root=tensor_root(SCALARS),
    scalars_blob=tensor_root(SCALARS),
    scalar_rows=4,
    steps=4,
    checkpoint_interval=2,
    audits=2,
    price_limit=10_000_000,
)
"""A task that can really be trained: an initialisation and two segments of two steps. It pays enough that a reward is
more than the fees of a dispute."""
HONEST, CHEAT = None, WrongOperand(1, 0, 2, 0, 1 << 26)
ALICE, BOB = WHISTLEBLOWERS
SALT = bytes(range(32))


def job_of(segment: int, checkpoints: tuple[bytes, ...]) -> Any:
    return tasks.segment_job(REAL, checkpoints, segment)


@cache
def run(fault: Any = None, segment: int = 2) -> tuple[tuple[bytes, ...], tuple[ReferenceTracer, ...]]:
    """Checkpoints and tracers of the whole task; ``fault`` is planted in one segment."""
    programs = (check_program(init_program()), check_program(training_program()), check_program(training_program()))
    checkpoints: tuple[bytes, ...] = ()
    tracers: list[ReferenceTracer] = []
    state: dict[str, bytes] = {}
    for number, program in enumerate(programs):
        job = job_of(number, (*checkpoints, bytes(32), bytes(32), bytes(32)))
        tracer = ReferenceTracer(program, job, Inputs(state, SAMPLES, SCALARS), fault if number == segment else None)
        checkpoints = (*checkpoints, tracer.state_roots()[-1])
        state = {"w": bytes(tracer.state_values(job.steps)[0])}
        tracers.append(tracer)
    return checkpoints, tuple(tracers)


class DisputeMarket(Market):
    """A market whose solver registered a proof, honest or not, and whose clocks are short."""

    __test__ = False

    def __init__(self, fault: Any = CHEAT, segment: int = 2, **figures: int) -> None:
        self.fault, self.segment = fault, segment
        self.figures = {"clock_blocks": 60, **figures}
        super().__init__(spec=REAL, challenge_blocks=12)
        self.to_window()
        self.rich = {suri: self.owned(suri) for suri in (*WHISTLEBLOWERS, self.solver, SUBMITTER)}
        self.accused = self.solver

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": self.figures}

    def checkpoints(self, mark: int = 0) -> tuple[bytes, ...]:
        return run(self.fault, self.segment)[0]

    def open(self, who: str = ALICE, segment: int = 2) -> int:
        """Commit to a challenge and reveal it; returns the dispute's number."""
        (number,) = self.open_all((who, segment))
        return number

    def open_all(self, *challenges: tuple[str, int]) -> list[int]:
        """Let several commit in the window, and open their disputes in the hearing; returns the disputes' numbers."""
        first = disputes.NEXT_COMMITMENT.get(self.state)
        for who, segment in challenges:
            self.submit(who, self.commitment(who, segment))
        self.to_hearing()
        for number, (who, segment) in enumerate(challenges, first):
            self.submit(who, disputes.Reveal(number, segment, SALT))
        last: int = disputes.NEXT.get(self.state)
        return list(range(last - len(challenges), last))

    def to_hearing(self) -> None:
        while self.board.phase == "window":
            self.skip(1)

    def voided(self) -> proofs.ProofVoided:
        """Let the next block punish the solver, now that all disputes have ended."""
        self.skip(1)
        (event,) = self.events(proofs.ProofVoided)
        return event

    def commitment(self, who: str = ALICE, segment: int = 2) -> disputes.Commit:
        return disputes.Commit(self.task, disputes.commitment_of(self.task, segment, SALT, account(who)))

    def reveal_call(self, segment: int = 2, before: int = 1) -> disputes.Reveal:
        """Of the last commitment, or of one before it."""
        return disputes.Reveal(disputes.NEXT_COMMITMENT.get(self.state) - before, segment, SALT)

    def dispute(self, number: int = 0) -> disputes.Dispute:
        found = disputes.DISPUTES.get(self.state, number)
        assert found is not None
        return found

    def defender(self) -> Defender:
        return self.defender_of(self.segment)

    def defender_of(self, segment: int) -> Defender:
        """Who can answer for a segment: the solver has its own replay of each."""
        return Defender(run(self.fault, self.segment)[1][segment])

    def challenger(self, fault: Any = None) -> Challenger:
        """Replays from the checkpoint the solver posted, as everyone must."""
        return Challenger(run(fault, self.segment)[1][self.segment])

    def next_play(self, number: int = 0, challenger: Challenger | None = None) -> tuple[str, disputes.Play] | None:
        """Who must move, and what it would play."""
        dispute, game = disputes.require_open(self.state, number)
        if dispute.waits_for == "defender":
            mover, move = dispute.defender, self.defender().next_move(game)
        else:
            mover, move = dispute.challenger, (challenger or self.challenger()).next_move(game)
        return None if move is None else (NAMES[mover], disputes.Play(number, dispute.moves, move))

    def play(self, number: int = 0, moves: int = 100, challenger: Challenger | None = None) -> int:
        """Play up to so many moves; how many were played before the end, or before somebody had nothing to say."""
        for played in range(moves):
            if self.dispute(number).status != "open":
                return played
            turn = self.next_play(number, challenger)
            if turn is None:
                return played
            self.submit(*turn)
        return moves
