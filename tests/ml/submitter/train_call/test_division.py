"""Where gas adds stops to a trainer's loop."""

import pytest

from solvent.ml.submitter.train_call.trainers.division import MAX_ADDED_STOPS, PART_GAS, split_long_parts


@pytest.mark.parametrize(
    ("stops", "divided"),
    [
        ((198,), (198,)),
        ((201,), (102, 201)),
        ((150, 300, 450), (150, 300, 450)),
        ((30, 360, 369), (30, 141, 252, 360, 369)),
    ],
)
def test_only_long_parts_are_split_and_only_between_updates(stops: tuple[int, ...], divided: tuple[int, ...]) -> None:
    assert split_long_parts(stops, range(3, stops[-1] + 1, 3), step_gas=PART_GAS // 100) == divided


def test_huge_steps_give_neither_tiny_parts_nor_countless_ones() -> None:
    assert split_long_parts((50,), range(1, 51), step_gas=PART_GAS) == (25, 50)
    assert len(split_long_parts((10**6,), range(1, 10**6 + 1), step_gas=PART_GAS)) == MAX_ADDED_STOPS
