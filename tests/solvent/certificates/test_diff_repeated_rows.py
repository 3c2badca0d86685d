"""`solvent diff` reads a row that is stored once only once, and finds what it finds in a plain file."""

from types import SimpleNamespace

import numpy as np
import pytest

from solvent.ml.certificates.diff import rows, samples
from solvent.ml.training.datasets.repeated_rows import repeat_rows
from solvent.ml.training.updates import RECORDED_ORDER
from solvent.runtime.vm.job import DataSource

DISTINCT, EPOCHS = 5, 40
IMAGES = np.random.default_rng(0).normal(size=(DISTINCT, 16)).astype(np.float32)
INDEX = np.tile(np.arange(DISTINCT, dtype=np.uint32), EPOCHS)
DATA = DataSource(RECORDED_ORDER, len(INDEX), (), RECORDED_ORDER, DISTINCT)


@pytest.mark.parametrize("classes", [1, 3])
def test_a_repeated_row_is_hashed_once_for_each_of_its_labels(classes, monkeypatch):
    labels = np.arange(len(INDEX), dtype=np.int32) % classes
    expected = samples.list_samples(DATA, {"image": IMAGES[INDEX], "labels": labels}, [DISTINCT])
    hashed = []
    digest = samples._digest
    monkeypatch.setattr(samples, "_digest", lambda arrays: hashed.append(len(arrays)) or digest(arrays))
    assert samples.list_samples(DATA, {"image": repeat_rows(IMAGES, INDEX), "labels": labels}, [DISTINCT]) == expected
    assert hashed.count(2) == DISTINCT * classes


def test_a_pair_of_repeated_rows_is_compared_once(monkeypatch):
    edited = IMAGES.copy()
    edited[3, 7] += 1
    order = samples.list_order(DATA)
    causes, compared = [], []
    report = SimpleNamespace(add_cause=lambda _, text, **place: causes.append(text), remarks=[])
    mark = rows.mark_differing
    monkeypatch.setattr(rows, "mark_differing", lambda a, b: compared.append(len(a)) or mark(a, b))

    repeated = repeat_rows(IMAGES, INDEX)
    for pair in ((IMAGES[INDEX], edited[INDEX]), (repeated, edited[INDEX]), (repeated, repeat_rows(edited, INDEX))):
        rows._compare_field(report, "image", pair, (order, order))

    first = INDEX[order].tolist().index(3)
    assert len(set(causes)) == 1
    assert causes[0].endswith(f"differs in 40 of 200 rows, by up to 1; the first is row {first}")
    assert compared == [len(INDEX), len(INDEX), DISTINCT]
