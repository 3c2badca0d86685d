"""The privacy benchmark's three data sets, each split into the attacker's, the submitter's and the test samples.

The attacker is assumed to have samples from the same distribution: other people's digits, clothes or patients.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

import numpy as np

from solvent.ml.training.datasets.data import DataMissing, Dataset, load_mnist, shuffled

FASHION = Path("/usr/share/datasets/fashion-mnist")
"""Where Debian's package has Zalando's pictures."""
PATIENTS = "breast_cancer.csv"
MOST = 5000
"""Samples of a kind that are used."""


@dataclass(frozen=True)
class Kind:
    """A data set: samples x as f32 of shape (samples, features), scaled for training, and classes y. ``shape`` is that
    of an image, and the first ``strangers`` samples are the attacker's."""

    name: str
    x: np.ndarray
    y: np.ndarray
    shape: tuple[int, int]
    strangers: int
    own: int
    plain_bytes: int
    """The uploaded bytes of one sample in a public task."""

    @property
    def similar(self) -> tuple[np.ndarray, np.ndarray]:
        """The attacker's samples."""
        return self.x[: self.strangers], self.y[: self.strangers]

    def share_out(self, seed: int) -> tuple[Dataset, Dataset]:
        """Return the submitter's samples, and those of the test, in another order for each seed."""
        order = self.strangers + np.random.default_rng(seed).permutation(len(self.x) - self.strangers)
        own, test = (Dataset({"x": self.x[rows], "y": self.y[rows]}) for rows in (order[: self.own], order[self.own :]))
        return own, test


def open_kinds(only: str, missing: list[str]) -> Iterator[Kind]:
    """Load all data sets, or ``only`` one. ``missing`` says where to get those that this machine lacks."""
    for name, read in KINDS.items():
        try:
            if only in ("", name):
                yield read()
        except DataMissing as error:
            missing.append(str(error))


def _digits() -> Kind:
    return _pictures("digits", *load_mnist())


def _fashion() -> Kind:
    try:
        return _pictures("fashion", *load_mnist(FASHION))
    except DataMissing:
        raise DataMissing("Fashion-MNIST is not installed: run `apt install dataset-fashion-mnist`") from None


def _pictures(name: str, train: Dataset, test: Dataset) -> Kind:
    data = shuffled(train) if len(train) > MOST else train
    x, y = (np.concatenate([one.fields[field] for one in (data, test)])[:MOST] for field in ("pixels", "label"))
    return Kind(name, x.astype(np.float32) / 255, y, (28, 28), 1500, 2000, x.shape[1])


def _patients() -> Kind:
    """Return the 569 tumours of Street, Wolberg and Mangasarian, 30 measures each, as scikit-learn ships them."""
    try:
        files = metadata.files("scikit-learn") or []
    except metadata.PackageNotFoundError:
        files = []
    path = next((Path(str(file.locate())) for file in files if file.name == PATIENTS), None)
    if path is None:
        raise DataMissing("the patient data set is not installed: run `pip install --no-deps scikit-learn`")
    table = np.loadtxt(path, delimiter=",", skiprows=1, dtype=np.float32)
    table = table[np.random.default_rng(0).permutation(len(table))]
    x, y, strangers = table[:, :-1], table[:, -1].astype(np.int32), 150
    scaled = (x - x[:strangers].mean(0)) / x[:strangers].std(0)
    return Kind("patients", scaled.astype(np.float32), y, (5, 6), strangers, 269, 4 * x.shape[1])


KINDS = {"digits": _digits, "fashion": _fashion, "patients": _patients}
