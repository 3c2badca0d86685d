"""Tolerant mode on chain: rounded programs, the comparison of states, and the judgement of its results."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.instructions import Address
from solvent.runtime.vm.program import Input, Named, Node, Program
from solvent.runtime.vm.reference import evaluate_step
from solvent.runtime.vm.tolerance import (
    FACTOR,
    MAX_DISTANCE,
    PARTS,
    PRECISIONS,
    Judgement,
    compared_states,
    comparison_root,
    distance_program,
    figures_root,
    judge_figures,
    perturb_program,
)
from tests.runtime.vm.programs import NUMPY, Array, bits_at, classifier, classifier_job

TRAINING = check_program(classifier(batch=3, inputs=20))
F = np.float32
TAU = PARTS // 10


def run(checked: CheckedProgram, state: dict[str, Array], **changes: Any) -> dict[str, Array]:
    """The next state and the metrics of a step, by interpreter, on some samples."""

    def load(address: Address) -> int:
        if address.space == "state":
            return bits_at(state[checked.start_state[address.tensor][0]], address.element)
        return 0x3D000000 if address.space == "scalars" else address.tensor * 31 + address.element * 7 & 3

    values = evaluate_step(checked, classifier_job(checked, **changes), 1, load)
    named = [*checked.program.state, *checked.program.metrics]
    kinds = [checked.values[entry.value] for entry in named]
    return {
        entry.name: np.frombuffer(values[entry.value], NUMPY[kind.dtype]).reshape(kind.shape)
        for entry, kind in zip(named, kinds, strict=True)
    }


def weights(seed: int = 1) -> dict[str, Array]:
    generator = np.random.default_rng(seed)
    return {name: generator.standard_normal(kind.shape).astype(F) for name, _, kind in TRAINING.state}


def test_a_perturbed_step_differs_by_the_rounding_of_its_matmuls_alone() -> None:
    exact, size = run(TRAINING, weights()), []
    for precision in PRECISIONS:
        perturbed = check_program(perturb_program(TRAINING, precision))
        first, second = (run(perturbed, weights(), noise=noise) for noise in (1, 2))
        assert first["noise"].tobytes() == second["noise"].tobytes() == exact["noise"].tobytes(), "the same dropout"
        assert first["weight"].tobytes() != second["weight"].tobytes()
        size.append(float(np.abs(first["weight.momentum"] - exact["weight.momentum"]).max()))
        assert perturbed.start_state[0][2] == TRAINING.start_state[0][2]
    assert 0 < size[0] < size[1] < size[2] < 0.1


def test_an_operand_is_rounded_once_for_all_matmuls_that_read_it() -> None:
    nodes = [node.op for node in perturb_program(TRAINING, "tf32").nodes]
    assert nodes.count("dither") == 3, "pixels, weight and the gradient of the logits; pixels are read twice"
    assert [node.op for node in perturb_program(TRAINING, "bf16").nodes].count("dither") == 3 + 2


def refuse(message: str, training: CheckedProgram, precision: str = "fp32") -> None:
    with pytest.raises(ProgramError, match=message):
        perturb_program(training, precision)


def test_a_program_that_cannot_be_perturbed_is_refused() -> None:
    refuse("precision 'fp8' is not one of fp32, tf32, bf16", TRAINING, "fp8")
    negated = Program(1, (Input("state", "x", "f32", (3,)),), (Node("neg", (), (0,)),), (Named("x", 1),), ())
    refuse("no matmul", check_program(negated))
    refuse("noise input", check_program(perturb_program(TRAINING, "fp32")))


def identity_program(*sources: Input) -> CheckedProgram:
    """A program that leaves its state as it is."""
    return check_program(Program(1, sources, (), tuple(Named(one.name, n) for n, one in enumerate(sources)), ()))


COUNTS = Input("state", "count", "i32", (2,)), Input("state", "mask", "u8", (2,))
COMPARED = identity_program(Input("state", "big", "f32", (3, 1400)), *COUNTS, Input("state", "tiny", "f32", ()))


def states(spread: float) -> dict[str, Array]:
    """Numbers around their rank, and one that is far smaller than a float's square may be."""
    normal = np.random.default_rng(int(spread * 1000)).standard_normal(4201)
    big = np.linspace(0, 1, 4200) + spread * normal[1:]
    counts: dict[str, Array] = {"count": np.array([3, 4], np.int32), "mask": np.array([0, 255], np.uint8)}
    return counts | {"big": big.reshape(3, 1400).astype(F), "tiny": np.array(1e-24 * (1 + spread * normal[0]), F)}


def compare(training: CheckedProgram, ends: list[dict[str, Array]]) -> tuple[Array, bytes, bytes]:
    """(figures, start root, end root) of the comparison of these states."""
    checked = check_program(distance_program(training.state, len(ends) - 3))
    names = compared_states(len(ends) - 3)
    state = {f"{of}/{name}": array for of, end in zip(names, ends, strict=True) for name, array in end.items()}
    figures = run(checked, state)["figures"]
    start = state_tree(
        (name, kind.dtype, kind.shape, tensor_root(state[name].tobytes())) for name, _, kind in checked.start_state
    ).root
    end = state_tree([("figures", "f32", figures.shape, tensor_root(figures.tobytes()))]).root
    return figures, start, end


@pytest.mark.extended
def test_a_comparison_measures_every_tensor_and_the_whole_state() -> None:
    replayed, *others = [states(spread) for spread in (0.0, 1.0, 0.01, 0.02, 0.03)]
    ends = [*others[:2], replayed, *others[2:]]
    figures, start, end = compare(COMPARED, ends)
    for row, name in ((0, "big"), (3, "tiny")):
        difference = [2.0**32 * (other[name].astype(float) - replayed[name]) for other in others]
        assert figures[row] == pytest.approx([np.square(one).sum() for one in difference], rel=1e-5)
    assert figures[1].tolist() == figures[2].tolist() == [0, 0, 0, 0]
    assert figures[4] == pytest.approx(figures[:4].sum(axis=0), rel=1e-6)
    roots = [[tensor_root(array.tobytes()) for _, array in sorted(one.items())] for one in ends]
    assert comparison_root(COMPARED.state, roots) == start
    assert figures_root(figures.tobytes(), 2) == end


@pytest.mark.parametrize("row", [0, 1])
def test_integers_must_be_equal(row: int) -> None:
    counts: dict[str, Array] = {"count": np.array([3, 4], np.int32), "mask": np.array([0, 255], np.uint8)}
    name = ("count", "mask")[row]
    claimed = counts | {name: counts[name] ^ 1}
    figures = compare(identity_program(*COUNTS), [counts, claimed, counts, counts])[0]
    assert np.isinf(figures).tolist() == [[False, row == 0, False], [False, row == 1, False], [False, True, False]]
    assert not judge_figures(figures.tobytes(), 2, 1, TAU).passed


def test_a_state_without_a_defined_distance_is_refused() -> None:
    with pytest.raises(ProgramError, match="tensor 'x' is u32, which has no distance"):
        distance_program(identity_program(Input("state", "x", "u32", (2,))).state, 2)
    for replays in (0, 7):
        with pytest.raises(ProgramError, match="number of noisy replays"):
            distance_program(COMPARED.state, replays)


def judge(*rows: tuple[float, ...], tau: int = TAU) -> Judgement:
    """Rows of distances; every tensor moved by 8."""
    squares = np.array([[64.0, *(64 * distance**2 for distance in row)] for row in rows], F)
    return judge_figures(np.vstack([squares, squares.sum(axis=0)]).astype(F).tobytes(), len(rows), 2, tau)


def test_the_whole_state_must_lie_within_the_limit() -> None:
    passed = judge((0.1, 0.0, 0.0), (0.09, 0.001, 0.0005))
    assert (passed.passed, passed.stable, passed.tensor, passed.threshold) == (True, True, 2, TAU), (
        "however little noise"
    )
    failed = judge((0.11, 0.0, 0.0), (0.1, 0.09, 0.09))
    assert (failed.passed, failed.tensor, failed.ignored) == (False, 2, 0), "however much"
    assert failed.distance == pytest.approx(0.1051 * PARTS, rel=1e-3)


def test_a_single_tensor_may_have_a_few_times_the_error() -> None:
    still = [(0.0, 0.0, 0.0)] * 30
    assert judge((0.39, 0.0, 0.0), *still).passed
    failed = judge(*still, (0.41, 0.0, 0.0))
    assert (failed.passed, failed.tensor, failed.threshold) == (False, 30, FACTOR * TAU)


def test_tensors_of_pure_noise_are_left_out_unless_they_are_most_of_the_state() -> None:
    noisy, steady = (2.0, 0.02, 0.11), (0.01, 0.01, 0.01)
    found = judge(noisy, steady)
    assert (found.passed, found.stable, found.ignored) == (True, True, 1)
    assert not judge((2.0, 0.02, 0.09), steady).passed
    chaos = judge(noisy, noisy, steady)
    assert (chaos.passed, chaos.stable, chaos.tensor, chaos.ignored) == (False, False, 3, 2)
    assert judge((0.05, 0.2, 0.2), (0.05, 0.2, 0.2)).passed, "who trains exactly passes whatever the noise is"


@pytest.mark.parametrize("garbage", [10.0, 1e15, float("inf"), float("nan")])
def test_a_tensor_of_pure_noise_cannot_hide_garbage(garbage: float) -> None:
    found = judge((garbage, 0.02, 0.11), (0.01, 0.01, 0.01))
    assert (found.passed, found.tensor, found.ignored) == (False, 0, 1)


@pytest.mark.parametrize("bits", [0x7F800000, 0x7FC00000, 0x7F800001, 0xFF800000, 0xBF800000, 0xFFFFFFFF])
def test_measurements_that_are_not_valid_squares_fail(bits: int) -> None:
    figures = np.full((2, 3), 0x3F800000, np.uint32)
    assert judge_figures(figures.tobytes(), 1, 1, PARTS).passed
    for column in (0, 1):
        wrong = figures.copy()
        wrong[:, column] = bits
        assert not judge_figures(wrong.tobytes(), 1, 1, PARTS).passed


def test_a_tensor_that_did_not_move_must_be_claimed_so() -> None:
    def still(claimed: float) -> Judgement:
        return judge_figures(np.array([[0, claimed, 0], [1, 1e-9, 1e-9]], F).tobytes(), 1, 1, TAU)

    assert still(0).passed
    assert (still(1e-40).passed, still(1e-40).distance) == (False, MAX_DISTANCE)


def test_a_comparison_of_another_state_is_refused() -> None:
    with pytest.raises(ProgramError, match=r"24 bytes.* 2 tensors"):
        judge_figures(bytes(24), 2, 1, TAU)
