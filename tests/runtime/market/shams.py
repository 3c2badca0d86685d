"""Tasks that nobody computes, with made-up proofs and verdicts, on any runtime version and with mainnet's money."""

from __future__ import annotations

from itertools import count

from solvent.bench.market.harness.accounts import account
from solvent.bench.market.harness.pallets import PalletMarket
from solvent.bench.market.harness.rules import Rules
from solvent.bench.market.harness.tasks import TRAINING, TaskTerms
from solvent.runtime.codec import Record, replace
from solvent.runtime.dispute.moves import Reveal, SegmentRoot
from solvent.runtime.pallets import disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import TOKEN
from solvent.runtime.trees import Tree, depth_of
from solvent.runtime.vm.program import Node, Program

SOLVER, VERIFIER, SUBMITTER, STRANGER, BANK = "//Solver", "//Verifier", "//Submitter", "//Stranger", "//Bank"
BOND = 100_000 * TOKEN
SEGMENTS = 4
SECRET = bytes(32)
MADE_UP = b"m" * 32


def with_matmul(side: int) -> Program:
    """The tiny training program, with an unused product of two square matrices."""
    matrix = len(TRAINING.inputs) + len(TRAINING.nodes)
    extra = (Node("fill", (0, side, side), ()), Node("matmul", (0, 0), (matrix, matrix)))
    return replace(TRAINING, nodes=(*TRAINING.nodes, *extra))


class ShamMarket(PalletMarket):
    """One solver and one verifier, whose calls the test sends. There are no holders. Mutable."""

    def __init__(self, version: int = system.RULES_VERSION, week: int = 1_801, **market: int) -> None:
        """The ``week`` is short, so that a silent party soon loses, and is not the preset's, so that it stays."""
        people = dict.fromkeys((SOLVER, VERIFIER, SUBMITTER, STRANGER, BANK), 10 * BOND)
        parameters = {"blobs": {"receipts": 0}, "market": market, "disputes": {"clock_blocks": week}}
        super().__init__(Rules.of(version), "mainnet", people, parameters=parameters)
        self._salts = count()
        self.register(SOLVER, workers.SOLVER, BOND)
        self.register(VERIFIER, workers.VERIFIER, BOND)

    def send(self, name: str, *calls: Record) -> None:
        """Send calls in one block, all of which must succeed."""
        for sent in self.step([(name, call) for call in calls]):
            assert sent.ok, sent

    def send_as_owner(self, name: str, call: Record) -> None:
        """Sign a call with the account's own key instead of its proxy."""
        key = self.chain.proxy_keys.pop(name)
        self.send(name, call)
        self.chain.proxy_keys[name] = key

    def register(self, name: str, role: str, bond: int) -> None:
        self.send(name, workers.Register(role, bond, 1, 64), workers.Declare(role, 5))

    def audit(self, task: bytes) -> proofs.Audit | None:
        board = proofs.AUDITS.get(self.state, task)
        return board.audits[-1] if board and board.audits else None

    def assign(self, program: Program = TRAINING) -> bytes:
        """Submit a task, and wait until a solver is drawn."""
        plan = TaskTerms(segments=SEGMENTS, interval=2, audits=SEGMENTS, price_limit=1, training_blocks=200_000)
        task = self.submit(SUBMITTER, plan._replace(program=program, salt=next(self._salts)))
        self.run_to_status(task, "assigned")
        return task

    def prove(self, program: Program = TRAINING) -> bytes:
        """Submit a task, register a made-up proof, and let the verifier accept its audit of all segments."""
        task = self.assign(program)
        self.send(SOLVER, tasks.Accept(task), proofs.RegisterProof(task, (MADE_UP,) * (SEGMENTS + 1), (), MADE_UP))
        if tasks.awaits_model(self.state, task):
            self.send(SUBMITTER, disputes.ReleaseModel(task, MADE_UP))
        self.run(lambda: self.audit(task) is not None)
        commitment = proofs.draw_commitment(SECRET, account(VERIFIER), task)
        self.send(VERIFIER, proofs.AcceptAudit(task, commitment, MADE_UP))
        self.run(lambda: self.audit(task).status == "opened")
        return task

    def fail(self, task: bytes, *segments: int) -> None:
        """Give the verifier's verdict that these segments are false."""
        self.send(VERIFIER, proofs.SubmitVerdict(task, SECRET, segments, ()))

    def open(self, task: bytes, segment: int) -> int:
        """Let the verifier dispute a segment that it has failed, and return the dispute's number."""
        number = disputes.NEXT.get(self.state)
        self.send(VERIFIER, disputes.Open(task, segment))
        return number

    def post_root(self, number: int, delay: int = 0) -> None:
        """Let the solver post the root of a disputed segment, and ``delay`` blocks later reveal its states."""
        claim = disputes.GAMES.get(self.state, number).claim
        tree = Tree([claim.job.start, *[MADE_UP] * (claim.job.steps - 1), claim.end])
        root = SegmentRoot(tree.root, tree.path(0), tree.path(claim.job.steps))
        states = Reveal(tree.descendants(depth_of(claim.job.steps + 1), 0))
        self.send(SOLVER, disputes.Play(number, 0, root))
        self.play(lambda: False, delay)
        self.send(SOLVER, disputes.Play(number, 1, states))
