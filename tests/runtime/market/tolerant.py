"""A market for a tolerant task. States are made up, and so is how far they are apart: the chain judges what it is told,
and whoever tells it wrongly has to answer for it."""

from __future__ import annotations

from functools import cache
from struct import pack
from typing import Any

from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.dispute.moves import Reveal, SegmentRoot
from solvent.runtime.pallets import disputes, profiles, proofs, reports, tasks
from solvent.runtime.trees import Tree, hash_tagged
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.market.market import NAMES, SPEC, Market, bits, checked, secret_of
from tests.support.chain import account

SEGMENTS = (1, 2, 3, 4)
FAR, NEAR = 0.01, 1e-7
"""Squared distances, of a state that moved by 1: a tenth is too far for a noise of a thousandth."""


@cache
def training_program() -> Program:
    """w <- w - lr x^T (x w): the smallest thing with products whose operands can be rounded."""
    inputs = (
        Input("state", "w", "f32", (4, 2)),
        Input("batch", "x", "f32", (2, 4)),
        Input("scalar", "lr", "f32", ()),
    )
    nodes = (
        Node("matmul", (0, 0), (1, 0)),
        Node("matmul", (1, 0), (1, 3)),
        Node("mul", (), (4, 2)),
        Node("sub", (), (0, 5)),
    )
    return Program(1, inputs, nodes, (Named("w", 6),), ())


@cache
def init_program() -> Program:
    nodes = (Node("uniform", (0, bits(-1.0), bits(1.0), 4, 2), (0,)),)
    return Program(1, (Input("key", "key", "u32", (2,)),), nodes, (Named("w", 1),), ())


TOLERANT = replace(
    SPEC,
    program=checked(training_program()).root,
    init_program=checked(init_program()).root,
    mode="tolerant",
    precision="bf16",
    tau_max=50_000_000,
)


def tensor(label: str) -> bytes:
    """The root of a made-up tensor."""
    return hash_tagged(b"test:tensor", label.encode())


def pack_distances(distance: float, noise: float = 1e-6) -> bytes:
    """What a comparison leaves of one tensor and the whole state: they moved by 1, and ended so far off, squared."""
    return pack("<8f", *(1.0, distance, noise, noise) * 2)


class Tolerant(Market):
    """Mutable, as every market."""

    __test__ = False

    def __init__(self, spec: tasks.TaskSpec = TOLERANT, **changes: Any) -> None:
        usual = {"spec": spec, "solvers": 2, "verifiers": 4, "verdict_blocks": 40, "largest_audits": 0}
        super().__init__(**{**usual, **changes})

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": {"clock_blocks": 12}}

    def submission(self) -> tasks.Submit:
        return tasks.Submit(encode(self.spec), encode(training_program()), encode(init_program()), ())

    def checkpoints(self, mark: int = 0) -> tuple[bytes, ...]:
        return tuple(tasks.state_root_of(checked(training_program()), (tensor(f"end {k}"),)) for k in (0, *SEGMENTS))

    def magnitudes(self) -> tuple[int, ...]:
        return tuple(bits(1.0) for _ in SEGMENTS)

    def report(self, verifier: str, segment: int, distance: float = NEAR, end: str = "replayed") -> reports.Submit:
        """What a verifier says of a segment; the ends of its replays are made up of ``end``."""
        return reports.Submit(
            task=self.task,
            secret=secret_of(verifier),
            segment=segment,
            start=(tensor(f"end {segment - 1}"),),
            claimed=(tensor(f"end {segment}"),),
            replayed=(tensor(f"{end} {segment}"),),
            noisy=((tensor(f"{end} {segment} noisy1"),), (tensor(f"{end} {segment} noisy2"),)),
            figures=pack_distances(distance),
        )

    def report_all(self, verifier: str) -> None:
        """Pass every training segment that the verifier drew."""
        due = [segment for segment in self.segments(verifier) if segment]
        self.author(*[(verifier, self.report(verifier, segment)) for segment in due])

    def to_sought(self) -> Market:
        """The task waits for a verifier that profiles it."""
        return super().to_pooled()

    @property
    def profiler(self) -> str:
        """Who was drawn last to profile the task."""
        return NAMES[profiles.LATEST.get(self.state, self.task) or b""]

    def found_profile(self, verifier: str) -> profiles.Profile:
        profile = profiles.PROFILES.get(self.state, profiles.ProfileKey(self.task, account(verifier)))
        assert profile is not None
        return profile

    def to_profiling(self) -> Market:
        """A verifier owes its profile."""
        self.to_sought()
        return self.let_profile()

    def let_profile(self) -> Market:
        """Have the next verifier drawn, and let it accept."""
        while self.record.deadline:
            self.skip(1)
        self.submit(self.profiler, profiles.Accept(self.task))
        self.skip(1)
        return self

    def until_event(self, kind: type[Record], blocks: int = 60) -> Any:
        """Empty blocks until one tells of that."""
        for _ in range(blocks):
            self.skip(1)
            if found := self.events(kind):
                return found[0]
        raise AssertionError(f"no {kind.__name__} in {blocks} blocks")

    def profile(self, *noise: float, end: str = "replayed") -> profiles.Submit:
        """What a verifier says of the task: squared distances of three noisy ends from the exact one."""
        labels = [f"{end} 1 noisy{number}" for number in range(3)]
        figures = pack("<8f", *(1.0, *(noise or (1e-6,) * 3)) * 2)
        return profiles.Submit(
            self.task, (tensor("end 0"),), (tensor(f"{end} 1"),), tuple((tensor(one),) for one in labels), figures
        )

    def to_pooled(self) -> Market:
        """A verifier has found the task fit, and nobody objected."""
        self.to_profiling()
        self.submit(self.profiler, self.profile())
        self.until("pooled")
        return self

    def to_opened(self) -> Market:
        """Every verifier has reported on its segments, too: only verdicts are missing."""
        super().to_opened()
        for verifier in self.auditors("opened"):
            self.report_all(verifier)
        return self

    def to_drawn(self) -> Market:
        """Verifiers know their segments, and have reported nothing."""
        return super().to_opened()

    def accuse(self, verifier: str) -> int:
        """Report that the first segment it drew is too far off; returns the segment."""
        segment = next(one for one in self.segments(verifier) if one)
        self.submit(verifier, self.report(verifier, segment, FAR))
        return segment

    def found(self, verifier: str, segment: int) -> reports.Report:
        report = reports.REPORTS.get(
            self.state, reports.ReportKey(self.task, self.board.attempt, account(verifier), segment)
        )
        assert report is not None
        return report

    def claims(self, verifier: str, segment: int) -> tuple[Any, ...]:
        programs, proof = tasks.AUDIT_PROGRAMS.get(self.state, self.task), proofs.PROOFS.get(self.state, self.task)
        assert programs is not None
        assert proof is not None
        key = reports.ReportKey(self.task, self.board.attempt, account(verifier), segment)
        found, beacon = self.found(verifier, segment), self.audit(verifier).beacon
        return reports.claims_of(self.spec, programs, proof.checkpoints, beacon, key, found)

    def contest(self, verifier: str, segment: int, part: int = 0) -> reports.Contest:
        return reports.Contest(self.task, account(verifier), segment, part)

    def dispute(self, number: int = 0) -> disputes.Dispute:
        found = disputes.DISPUTES.get(self.state, number)
        assert found is not None
        return found

    def answer(self, number: int = 0) -> None:
        """Let the defender make the first moves of a dispute: then it is the turn of a challenger without a replay.

        Any tree with the right ends will do as long as nobody looks inside.
        """
        dispute, game = disputes.require_open(self.state, number)
        job = game.claim.job
        inner = [hash_tagged(b"test:inner", step.to_bytes(4, "big")) for step in range(job.steps - 1)]
        tree, defender = Tree([job.start, *inner, game.claim.end]), NAMES[dispute.defender]
        self.submit(defender, disputes.Play(number, 0, SegmentRoot(tree.root, tree.path(0), tree.path(job.steps))))
        self.submit(defender, disputes.Play(number, 1, Reveal(tree.descendants(tree.depth, 0))))

    def until_decided(self, number: int = 0) -> disputes.Dispute:
        while self.dispute(number).status == "open":
            self.skip(1)
        return self.dispute(number)
