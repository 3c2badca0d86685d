"""The jobs of tolerant mode are disputed like any other: the noisy replay, the comparison of states, and how far a
segment moved the state."""

from __future__ import annotations

from functools import cache
from math import sqrt
from struct import unpack

import pytest

from solvent.ml.dispute.reference import Fault, Inputs, WrongOperand, WrongResult
from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.dispute.moves import Party
from solvent.runtime.vm.check import check_job, check_program
from solvent.runtime.vm.job import Job
from solvent.runtime.vm.tolerance import (
    compared_states,
    comparison_job,
    distance_program,
    figures_root,
    magnitude_claim,
    magnitude_program,
    perturb_program,
)
from tests.runtime.dispute.toy import NOTHING, Toy, floats, mlp, play_false_alarm, play_fault, with_job


@cache
def noisy() -> Toy:
    """The steps of `mlp`, perturbed."""
    checked = check_program(perturb_program(mlp().checked, "bf16"))
    return with_job(Toy(checked, mlp().job, mlp().inputs), program=checked.root, noise=(8 << 32) + 15)


@cache
def comparison() -> Toy:
    """The states of `mlp`'s segment, each a little off the other."""
    training = mlp().checked
    checked = check_program(distance_program(training.state, 1))
    state = {
        f"{of}/{name}": floats(*[0.5 + 0.25 * number + 0.01 * k for k in range(kind.elements)])
        for number, of in enumerate(compared_states(1))
        for name, _, kind in training.state
    }
    entries = [(name, kind.dtype, kind.shape, tensor_root(state[name])) for name, _, kind in checked.start_state]
    job = Job(checked.root, state_tree(entries).root, 0, 1, 0, NOTHING, (), tensor_root(b""), 0, 0)
    check_job(checked, job)
    return Toy(checked, job, Inputs(state, (), b""))


@cache
def movement() -> Toy:
    """`mlp`'s state before and after something moved every number by 0.25."""
    checked = check_program(magnitude_program(mlp().checked.state))
    state = {
        name: floats(*[0.25 * name.startswith("end") + k for k in range(kind.elements)])
        for name, _, kind in checked.start_state
    }
    entries = [(name, kind.dtype, kind.shape, tensor_root(state[name])) for name, _, kind in checked.start_state]
    job = comparison_job(checked.root, state_tree(entries).root)
    check_job(checked, job)
    return Toy(checked, job, Inputs(state, (), b""))


def test_a_magnitude_is_the_euclidean_distance_of_two_states_and_claims_name_it() -> None:
    toy, training = movement(), mlp().checked
    tracer = toy.tracer()
    (figure,) = tracer.state_values(1)
    (distance,) = unpack("<f", bytes(figure))
    assert distance == pytest.approx(0.25 * sqrt(sum(kind.elements for _, _, kind in training.state)))
    ends = [[tensor_root(toy.inputs.state[f"{of}/{name}"]) for name, _, _ in training.state] for of in ("start", "end")]
    claim = magnitude_claim(training.state, toy.checked.root, *ends, int.from_bytes(bytes(figure), "little"))
    assert claim == toy.claim_of(tracer)


def test_a_comparison_ends_in_the_root_of_its_measurements() -> None:
    tracer = comparison().tracer()
    (figures,) = tracer.state_values(1)
    assert tracer.state_roots()[-1] == figures_root(bytes(figures), 1)


def faults() -> list[tuple[Toy, Fault]]:
    """A wrong noise key, a wrong rounding, a misread tensor of the compared states, a wrong figure, and a quarter of a
    segment's magnitude."""
    rounded = next(n for n, node in enumerate(noisy().checked.program.nodes) if node.op == "dither")
    noise = next(n for n, source in enumerate(noisy().checked.program.inputs) if source.kind == "noise")
    figures = len(comparison().checked.values) - 1
    return [
        (noisy(), WrongResult(2, noise, 1)),
        (noisy(), WrongResult(2, noisy().checked.value_of(rounded, 0), 3, 1 << 20)),
        (comparison(), WrongOperand(1, 2, 4, 0, 1 << 30)),
        (comparison(), WrongResult(1, figures, 5, 1 << 22)),
        (movement(), WrongResult(1, len(movement().checked.values) - 1, 0, 1 << 24)),
    ]


@pytest.mark.parametrize("number", range(5))
def test_the_party_that_is_wrong_loses(number: int) -> None:
    toy, fault = faults()[number]
    assert play_fault(toy, fault).winner is Party.CHALLENGER
    assert play_false_alarm(toy, fault).winner is Party.DEFENDER
