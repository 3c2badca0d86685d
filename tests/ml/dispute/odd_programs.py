"""Legal jobs of odd shapes, and simultaneous games about them between the players that workers use."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import numpy as np

from solvent.ml.dispute import Challenger, Defender
from solvent.ml.dispute.costs import Workload
from solvent.ml.dispute.fast_tracer import ExecutorTracer
from solvent.ml.exact.executor import Executor
from solvent.ml.training.datasets.data import build_data_top
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import Inputs, StepRunner, replay
from solvent.ml.training.tensors import Tensors
from solvent.ml.workers.audit.players import Players
from solvent.ml.workers.resources.compute import Compute
from solvent.ml.workers.service.session import Session
from solvent.runtime.codec import replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.dispute.game import apply_move, open_game, turn
from solvent.runtime.dispute.moves import Level, Move, Party, Phase, Select, SelectElement, SelectOperand
from solvent.runtime.dispute.records import Game, Verdict
from solvent.runtime.trees import FAN_LEVELS
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.job import Claim, DataSource, Field, Job
from solvent.runtime.vm.program import Input, Named, Node, Program

TASK = bytes(32)
STATE, BATCH, RATE, NEXT_STATE = range(4)
"""The first values of every program."""
ONE = 0x3F800000


@dataclass(frozen=True)
class Shape:
    """A job whose state has ``width`` elements. The last result of its ``nodes`` is a metric."""

    nodes: tuple[Node, ...] = ()
    width: int = 4
    steps: int = 2
    samples: int = 5
    batch: int = 2
    recompute: bool = False

    def check(self) -> CheckedProgram:
        inputs = (
            Input("state", "w", "f32", (1, self.width)),
            Input("batch", "x", "u8", (self.batch,)),
            Input("scalar", "rate", "f32", ()),
        )
        nodes = (Node("add", (), (STATE, RATE)), *self.nodes)
        program = Program(1, inputs, nodes, (Named("w", NEXT_STATE),), ())
        last = len(check_program(program).values) - 1
        return check_program(replace(program, metrics=(Named("last", last),)))

    def describe(self, root: bytes = TASK) -> Workload:
        data = DataSource(root, self.samples, (Field("x", "u8", ()),), bytes(32), self.batch)
        return Workload([self.check()], self.steps, data, self.recompute)


def dot(terms: int, matrices: int = 1) -> Node:
    """Return dot products whose strides are 0, so that their length takes no memory."""
    return Node("batch_matmul", (1, matrices, 1, 1, terms, *[0] * 11), (STATE, STATE))


def long_sums(terms: int) -> dict[str, Shape]:
    """Return a job for each operator whose recipes grow with its inputs."""
    column = Node("reshape", (terms, 1), (STATE,))
    row = Node("reshape", (terms,), (STATE,))
    image = Node("reshape", (1, 1, 1, terms), (STATE,))
    ones = Node("fill", (ONE, 1, 1), ())
    zeros = Node("cast", (1,), (4,))
    nodes = {
        "batch_matmul": (dot(terms),),
        "matmul": (Node("matmul", (0, 1), (STATE, STATE)),),
        "col_sum": (column, Node("col_sum", (), (4,))),
        "scatter_rows": (Node("fill", (0, terms), ()), zeros, column, Node("scatter_rows", (1,), (6, 5))),
        "conv2d": (image, Node("conv2d", (1, 1, 0, 0, 0, 0, 1, 1, 1, 1, 1), (4, 4))),
        "max_pool": (image, Node("max_pool", (1, 1, 1, terms, 1, 1, 0, 0, 1, 1), (4,))),
        "layer_norm": (row, Node("layer_norm", (ONE,), (STATE, 4, 4))),
        "layer_norm_backward": (row, ones, Node("layer_norm_backward", (), (STATE, STATE, 5, 5, 4))),
        "matmul_int8": (Node("quantize_int8", (0,), (STATE,)), Node("matmul_int8", (1, 1), (4, 5, 4, 5))),
        "softmax": (Node("softmax", (ONE, 0), (STATE,)),),
        "softmax_backward": (Node("softmax_backward", (ONE,), (STATE, STATE)),),
        "log_softmax_backward": (Node("log_softmax_backward", (), (STATE, STATE)),),
    }
    nodes |= {name: (Node(name, (), (STATE,)),) for name in ("row_sum", "row_max", "log_softmax")}
    return {name: Shape(some, width=4 if name == "batch_matmul" else terms) for name, some in nodes.items()}


@dataclass(frozen=True)
class Target:
    """The leaves that a challenger selects. ``value`` may be one past the last, which is the pack."""

    segment: int
    step: int
    value: int

    def next_move(self, game: Game) -> Move:
        if game.phase is Phase.ELEMENT:
            return SelectElement(0)
        if game.phase is not Phase.SELECT:
            return SelectOperand(len(game.operands) - 1)
        cursor = game.cursor
        leaves = {Level.SEGMENT: self.step, Level.STEP: self.value, Level.TRACE: (cursor.width + 1) // 2}
        leaf = leaves.get(cursor.level, cursor.width - 1)
        below = max(cursor.height - FAN_LEVELS, 0)
        return Select((leaf >> below) - (cursor.index << (cursor.height - below)))


class OddTask:
    """The true claims of a shape's segments. Mutable: it has a runner."""

    def __init__(self, shape: Shape, segments: int = 1) -> None:
        random = np.random.default_rng(3)
        fields = {"x": random.integers(0, 256, shape.samples, np.uint8)}
        table = random.uniform(0.5, 1, (segments * shape.steps, 1)).astype("<f4")
        top = build_data_top(fields, shape.describe().data.fields)
        self.workload = shape.describe(top.root)
        (self.checked,) = self.workload.programs
        self.inputs = Inputs(fields, table, top)
        scalars = (("rate",), tensor_root(table.tobytes()), len(table))
        job = Job(self.checked.root, TASK, 0, shape.steps, 0, self.workload.data, *scalars, 0)
        executor = Executor(self.checked, recompute=shape.recompute)
        self.runner = StepRunner(self.checked, job, self.inputs, executor=executor)
        self.states: list[Tensors] = [{"w": random.uniform(-1, 1, (1, shape.width)).astype("<f4")}]
        self.claims = []
        for segment in range(segments):
            job = replace(job, start=compute_state_root(self.states[-1]), first_step=segment * shape.steps)
            self.states.append(replay(self.runner, job, self.states[-1]))
            self.claims.append(Claim(job, compute_state_root(self.states[-1])))
        executor.release()
        self.runner.forget_order()

    def build_player(self, side: type[Defender | Challenger], segment: int) -> Defender | Challenger:
        start = {name: array.copy() for name, array in self.states[segment].items()}
        return side(ExecutorTracer(self.runner, self.claims[segment].job, start))

    def seat(self, folder: Path, side: type[Defender | Challenger]) -> Callable[[int], Defender | Challenger]:
        """Return the function with which a worker gets the player of a segment."""
        players = Players(cast(Session, SimpleNamespace(folder=folder, compute=Compute())))
        return lambda segment: players.activate(TASK, segment, partial(self.build_player, side, segment))

    def defend(
        self, targets: Sequence[Target], defender_of: Callable[[int], Defender | Challenger]
    ) -> list[tuple[Target, Game, Move]]:
        """Win games against sham challengers, one move of each in turn, and return all moves."""
        games = {target: open_game(self.claims[target.segment]) for target in targets}
        moves = []
        while games:
            for target, game in list(games.items()):
                mover = defender_of(target.segment) if turn(game) is Party.DEFENDER else target
                move = mover.next_move(game)
                assert move is not None
                moves.append((target, game, move))
                after = apply_move(game, self.checked, move, turn(game))
                if isinstance(after, Verdict):
                    assert after.winner is Party.DEFENDER
                    del games[target]
                else:
                    games[target] = after
        return moves
