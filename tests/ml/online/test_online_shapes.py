"""A shorter step program is compiled only once it pays."""

from __future__ import annotations

import random

from solvent.ml.online.shapes import Shape, ShapeChooser

LARGEST = Shape(100, 128)


def choose_all(needs: list[Shape], compile_tokens: int, max_programs: int = 8) -> list[Shape]:
    chooser = ShapeChooser(LARGEST, 1, 8, compile_tokens, max_programs)
    return [chooser.choose(needed) for needed in needs]


def test_a_program_is_added_when_the_padding_has_cost_as_much() -> None:
    saving = (100 - 24) + 8 * (128 - 48)
    assert choose_all([Shape(20, 37)] * 4, 3 * saving) == [LARGEST, LARGEST, Shape(24, 48), Shape(24, 48)]


def test_a_rare_short_batch_gets_no_program() -> None:
    assert set(choose_all([Shape(20, 37), *[LARGEST] * 50], 1000)) == {LARGEST}


def test_every_batch_fits_and_the_limit_of_programs_holds() -> None:
    chance = random.Random(0)
    needs = [Shape(chance.randint(1, 100), chance.randint(1, 128)) for _ in range(500)]
    for limit in (1, 8):
        chosen = choose_all(needs, 100, limit)
        assert all(shape.holds(needed) for shape, needed in zip(chosen, needs, strict=True))
        assert len({LARGEST, *chosen}) == limit
