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
"""Where Debian's package has the Fashion-MNIST images."""
PATIENTS = "breast_cancer.csv"
MAX_SAMPLES = 5000
"""The most samples that are used of one data set."""


@dataclass(frozen=True)
class SampleSet:
    """A data set: samples x as f32 of shape (samples, features), scaled for training, and classes y. ``shape`` is that
    of an image, and the first ``attacker_count`` samples are the attacker's."""

    name: str
    x: np.ndarray
    y: np.ndarray
    shape: tuple[int, int]
    attacker_count: int
    own: int
    plain_bytes: int
    """The uploaded bytes of one sample in a public task."""

    @property
    def similar(self) -> tuple[np.ndarray, np.ndarray]:
        """The attacker's samples."""
        return self.x[: self.attacker_count], self.y[: self.attacker_count]

    def split(self, seed: int) -> tuple[Dataset, Dataset]:
        """Return the submitter's samples, and those of the test, in another order for each seed."""
        order = self.attacker_count + np.random.default_rng(seed).permutation(len(self.x) - self.attacker_count)
        own, test = (Dataset({"x": self.x[rows], "y": self.y[rows]}) for rows in (order[: self.own], order[self.own :]))
        return own, test


def open_kinds(only: str, missing: list[str]) -> Iterator[SampleSet]:
    """Load all data sets, or ``only`` one. ``missing`` says where to get those that this machine lacks."""
    for name, read in KINDS.items():
        try:
            if only in ("", name):
                yield read()
        except DataMissing as error:
            missing.append(str(error))


def _digits() -> SampleSet:
    return _images("digits", *load_mnist())


def _fashion() -> SampleSet:
    try:
        return _images("fashion", *load_mnist(FASHION))
    except DataMissing:
        raise DataMissing("Fashion-MNIST is not installed: run `apt install dataset-fashion-mnist`") from None


def _images(name: str, train: Dataset, test: Dataset) -> SampleSet:
    data = shuffled(train) if len(train) > MAX_SAMPLES else train
    x, y = (
        np.concatenate([split.fields[field] for split in (data, test)])[:MAX_SAMPLES] for field in ("pixels", "label")
    )
    return SampleSet(name, x.astype(np.float32) / 255, y, (28, 28), 1500, 2000, x.shape[1])


def _patients() -> SampleSet:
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
    x = table[:, :-1]
    y = table[:, -1].astype(np.int32)
    attacker_count = 150
    scaled = (x - x[:attacker_count].mean(0)) / x[:attacker_count].std(0)
    return SampleSet("patients", scaled.astype(np.float32), y, (5, 6), attacker_count, 269, 4 * x.shape[1])


KINDS = {"digits": _digits, "fashion": _fashion, "patients": _patients}
