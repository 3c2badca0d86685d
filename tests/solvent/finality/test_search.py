"""Finality proofs of old networks are short, cheap to find, and found in whatever a node has kept."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from solvent.certificates import finality_proofs
from solvent.certificates.finality_proofs import ProofTooLong, collect_blocks, validate_certifiable
from solvent.finality.search import find_steps
from solvent.finality.steps import Step, changes_validators, is_skip
from solvent.runtime.codec import encode
from solvent.runtime.errors import SolventError
from tests.solvent.finality.histories import ERA_BLOCKS, YEAR, History, Stakes


def constant(era: int) -> Stakes:
    return dict.fromkeys(range(20), 10**15)


def drifting(era: int) -> Stakes:
    """Equal stakes, of which the last grows twentyfold in a year."""
    return {validator: 10**15 + 10**15 * validator * era // YEAR for validator in range(20)}


def reversing(era: int) -> Stakes:
    """Two validators have a quorum at first, and two others a year later."""
    return {validator: int(10**12 * 2 ** (validator * (2 * era / YEAR - 1))) for validator in range(20)}


def rotating(era: int) -> Stakes:
    """One validator is replaced each week."""
    first = era * 52 // YEAR
    return dict.fromkeys(range(first, first + 20), 10**15)


def replaced_every(eras: int) -> Callable[[int], Stakes]:
    return lambda era: {era // eras: 1}


def prove(history: History) -> list[Step]:
    """Return the steps to a history's head, after verifying them."""
    steps = list(find_steps(history.client, history.founders))
    assert history.verify(steps).hash == history.hash_at(history.finalized_number)
    last_change = [step.header.number for step in steps if changes_validators(step.header)][-1]
    assert last_change == history.finalized_number // ERA_BLOCKS * ERA_BLOCKS
    return steps


@pytest.mark.parametrize("kept_blocks", [None, 256])
@pytest.mark.parametrize("stakes", [constant, drifting, reversing])
def test_a_year_of_the_same_validators_takes_one_skip(stakes: Callable[[int], Stakes], kept_blocks: int | None) -> None:
    history = History(YEAR, stakes, kept_blocks)
    steps = prove(history)
    assert sum(is_skip(step.proof) for step in steps) == 1
    assert len(encode(steps)) < 100_000
    assert history.sent_bytes < 500_000


@pytest.mark.extended
@pytest.mark.thorough(except_cases=["sudden"])
@pytest.mark.parametrize("stakes", [rotating, replaced_every(YEAR // 3 + 1)], ids=["gradual", "sudden"])
def test_bisection_finds_where_validators_were_replaced(stakes: Callable[[int], Stakes]) -> None:
    history = History(YEAR, stakes)
    steps = prove(history)
    assert sum(is_skip(step.proof) for step in steps) >= 3
    assert len(encode(steps)) < 1_000_000
    assert history.sent_bytes < 20_000_000


@pytest.mark.parametrize("position", [0, 1, ERA_BLOCKS - 1])
def test_the_head_may_be_anywhere_in_its_era(position: int) -> None:
    history = History(YEAR, constant)
    history.finalized_number = YEAR * ERA_BLOCKS + position
    assert len(prove(history)) == 2


def test_validators_that_change_in_every_era_take_single_steps() -> None:
    steps = prove(History(60, replaced_every(1)))
    assert [is_skip(step.proof) for step in steps] == [False] * 61


def test_absent_validators_still_count_in_the_set_that_a_skip_starts_from() -> None:
    def removing(rounds: int) -> Callable[[int], Stakes]:
        """Two of nine validators are removed after each unbonding period."""
        return lambda era: dict.fromkeys(range(9 - 2 * min(era // 28, rounds)), 10**15)

    assert sum(is_skip(step.proof) for step in prove(History(100, removing(1)))) == 1
    assert sum(is_skip(step.proof) for step in prove(History(100, removing(2)))) > 1


def test_a_pruning_node_takes_single_steps_until_todays_validators_came() -> None:
    steps = prove(History(YEAR, lambda era: {int(era >= 20): 1}, kept_blocks=256))
    assert 20 < len(steps) < 40


@pytest.mark.extended
def test_a_certificate_skips_only_from_a_megabyte_on() -> None:
    young = collect_blocks(History(240, constant, kept_blocks=256).client)
    assert len(young) == 241
    assert 900_000 < len(encode(young)) < 1_000_000
    for eras in (300, YEAR):
        history = History(eras, drifting, kept_blocks=256)
        blocks = collect_blocks(history.client)
        assert history.verify((block.header, block.justification) for block in blocks).set_id == eras
        assert blocks[0].header.number == ERA_BLOCKS
        assert len(encode(blocks)) < 100_000
        assert history.sent_bytes < 5_000_000


@pytest.mark.extended
def test_a_node_that_cannot_certify_is_found_out_early(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finality_proofs, "MAX_UNSKIPPED_BYTES", 1)
    monkeypatch.setattr(finality_proofs, "MAX_PACKED_VALUES", 1000)
    stakes = replaced_every(YEAR // 2 + 1)
    validate_certifiable(History(YEAR, stakes).client)
    pruning = History(YEAR, stakes, kept_blocks=256)
    with pytest.raises(ProofTooLong, match="Use a node that prunes no blocks"):
        validate_certifiable(pruning.client)
    assert pruning.sent_bytes < 5_000_000


@pytest.mark.extended
def test_a_nodes_damaged_answers_give_a_typed_error_or_a_true_block() -> None:
    history = History(100, replaced_every(50))
    random = Random(0)
    earlier: dict[str, Any] = {}

    def damage(value: Any) -> Any:
        if isinstance(value, dict) and random.random() < 0.7:
            key = random.choice(list(value))
            return value | {key: damage(value[key])}
        if isinstance(value, str) and random.random() < 0.7:
            position = random.randrange(len(value))
            return value[:position] + random.choice("0123456789abcdef") + value[position + 1 :]
        return random.choice([None, 7, "0x", [], {}, [None], [7]])

    def lie(method: str, result: Any) -> Any:
        stale = earlier.get(method)
        earlier[method] = result
        return random.choice([stale, damage(result)]) if random.random() < 0.02 else result

    history.lie = lie
    refusals = 0
    for _ in range(200):
        try:
            trusted = history.verify(find_steps(history.client, history.founders))
        except SolventError:
            refusals += 1
        else:
            assert trusted == history.founders or trusted.hash == history.hash_at(trusted.number)
    assert 0 < refusals < 200
