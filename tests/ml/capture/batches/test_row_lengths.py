"""Which sequences share a row, and which lengths rows get."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from solvent.ml.capture.batches.row_lengths import SAMPLED, Row, choose_lengths, fit_rows

SIZES = st.lists(st.integers(1, 64), min_size=1, max_size=12)
CHATS = np.random.default_rng(0).lognormal(np.log(250), 0.8, (40, 8)).astype(int).clip(8, 2048).tolist()


def gas(length):
    return 20_000 + length * (2_500 + length)


def free(length):
    return 0


def total(groups, lengths):
    return sum(gas(row.length) for sizes in groups for row in fit_rows(sizes, lengths, gas))


@given(SIZES, st.sets(st.integers(1, 63), max_size=7))
def test_each_sequence_is_in_one_row_that_holds_it_and_more_lengths_never_cost_more(sizes, shorter):
    lengths = [*sorted(shorter), 64]
    rows = fit_rows(sizes, lengths, gas)
    assert sorted(index for row in rows for index in row.indices) == list(range(len(sizes)))
    for row in rows:
        used = sum(sizes[index] for index in row.indices)
        assert row.length == min(length for length in lengths if length >= used)
    assert total([sizes], lengths) <= total([sizes], [64])


@given(SIZES)
def test_rows_of_one_length_are_those_of_first_fit_decreasing(sizes):
    wanted = []
    for index in sorted(range(len(sizes)), key=lambda index: -sizes[index]):
        with_room = [row for row in wanted if sum(sizes[other] for other in row) + sizes[index] <= 64]
        if with_room:
            with_room[0].append(index)
        else:
            wanted.append([index])
    assert [row.indices for row in fit_rows(sizes, [64], gas)] == wanted


def test_an_update_without_labels_still_has_a_step():
    assert fit_rows([], [8, 64], gas) == [Row(8, [])]


def test_one_full_row_is_preferred_to_several_half_empty_ones():
    assert fit_rows([130, 130, 130], [256, 400], gas) == [Row(400, [0, 1, 2])]


def test_lengths_are_added_while_each_saves_a_twentieth():
    chosen = [choose_lengths(CHATS, 2048, gas, free, most) for most in (1, 2, 3, 8)]
    assert [len(lengths) for lengths in chosen[:3]] == [1, 2, 3]
    assert all(lengths[-1] == 2048 for lengths in chosen)
    costs = [total(CHATS, lengths) for lengths in chosen]
    assert costs[1] <= 0.95 * costs[0]
    assert costs[2] <= 0.95 * costs[1]
    assert all(total(CHATS, sorted({*chosen[-1], length})) > 0.95 * costs[-1] for length in (128, 256, 512, 1024))


def test_a_length_must_save_more_than_its_program_costs():
    groups = [[64], [1024]] * 5
    saving = 5 * (gas(1024) - gas(64))
    assert choose_lengths(groups, 1024, gas, lambda _: saving - 1, 8) == (64, 1024)
    assert choose_lengths(groups, 1024, gas, lambda _: saving, 8) == (1024,)


@pytest.mark.parametrize(("short", "wanted"), [(4, (1024,)), (6, (8, 1024))])
def test_a_length_that_saves_less_than_a_twentieth_is_left_out(short, wanted):
    assert choose_lengths([[8]] * short + [[1024]] * (100 - short), 1024, gas, free, 8) == wanted


def test_a_long_training_is_judged_by_all_kinds_of_its_updates_and_by_its_whole_saving():
    groups = [[1024], [64]] * (SAMPLED - 1)  # every second is sampled
    nearly_all = 9 * SAMPLED // 10 * (gas(1024) - gas(64))
    assert choose_lengths(groups, 1024, gas, lambda _: nearly_all, 2) == (64, 1024)
