"""Comparing the reader's training samples with the certified ones: by root, or by value if the folder has them."""

from __future__ import annotations

from collections import Counter
from hashlib import blake2b
from operator import attrgetter
from pathlib import Path

import numpy as np

from solvent.certificates.evidence import show_hash
from solvent.certificates.findings import show_some
from solvent.ml.certificates.differences import Comparison
from solvent.ml.certificates.rounding import Distance, measure_distance
from solvent.ml.progress import stage
from solvent.ml.training.bundle import describe_local_layers
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.saved_models.input_files import read_samples
from solvent.ml.training.tensors import Layout, Tensors, layout_of, samples_layout
from solvent.runtime.pallets.tasks import TaskSpec

OTHER_DATA = "the data is not what the task was trained on"
OTHER_CPU = (
    "Drawn or computed numbers can differ between CPUs, and a hash does not show by how much. Ask the publisher for a "
    "folder with --include-data"
)
read_data_root = attrgetter("record.data_root")


def compare_samples(comparison: Comparison, folder: Path, spec: TaskSpec) -> None:
    """Compare a bundle's samples with those of a task, and add to the comparison."""
    data = spec.data
    own = comparison.bundle.map_samples()
    layout = samples_layout(data.fields, data.sample_count)
    if layout_of(own) != layout:
        comparison.contradict(f"{OTHER_DATA}: {_describe_layouts(layout_of(own), layout)}", read_data_root)
        return
    with stage("hashing the samples", data.sample_count, "samples") as advance:
        root = data_root_of(own, data.fields, advance)
    cause = f"{OTHER_DATA}: yours has the root {show_hash(root)}"
    if root == data.root:
        comparison.samples = own
        comparison.findings.established.append(f"The {comparison.file}'s training data has the certified root.")
    elif (published := read_samples(folder, spec)) is not None:
        _compare_values(comparison, own, published)
    elif describe_local_layers(data.fields):
        _doubt(comparison, f"{cause}; the submitter preprocessed it locally, so pass its compiled folder")
    elif any(map(_may_be_rounded, own.values())):
        _doubt(comparison, f"{cause}. {OTHER_CPU}")
    else:
        comparison.contradict(cause, read_data_root)


def _doubt(comparison: Comparison, cause: str) -> None:
    comparison.doubt(f"Cannot confirm the training: {cause}.")


def _describe_layouts(own: Layout, certified: Layout) -> str:
    name = min(name for name, _ in own.items() ^ certified.items())
    yours, theirs = (
        f"{side[name][0]}{list(side[name][1])}" if name in side else "missing" for side in (own, certified)
    )
    return f"{show_some([name])} is {yours} in yours, and {theirs} in the task"


def _may_be_rounded(field: np.ndarray) -> bool:
    """Return whether a field may hold computed floats or decoded pixels, unlike tokens, labels and masks."""
    if field.dtype == np.int32:
        return False
    return any(((rows != 0) & (rows != 1)).any() for rows in np.array_split(field, 1 + field.size // 2**20))


def _compare_values(comparison: Comparison, own: Tensors, published: Tensors) -> None:
    distances = {name: measure_distance(name, own[name], published[name]) for name in own}
    differing = sorted(name for name, distance in distances.items() if distance > Distance.ROUNDING)
    if not differing:
        comparison.samples = published
        comparison.remarks.append("the data up to rounding")
        return
    cause = f"{OTHER_DATA}: it differs in {show_some(differing)}"
    if max(distances.values()) is Distance.NEAR:
        _doubt(comparison, f"{cause}, but only slightly, as with another image library")
    elif _count_rows(own) == _count_rows(published):
        _doubt(comparison, f"{OTHER_DATA}: it has the same rows in another order")
    else:
        # Another library may shuffle, tokenize or mask in another way, but it gives no input another label.
        are_labels = len(differing) < len(own) and all(own[name].ndim == 1 for name in differing)
        are_classes = are_labels and all(own[name].dtype == np.int32 for name in differing)
        comparison.contradict(cause, read_data_root, depends_on_libraries=not are_classes)


def _count_rows(samples: Tensors) -> Counter[bytes]:
    rows = zip(*(samples[name] for name in sorted(samples)), strict=True)
    return Counter(blake2b(b"".join(value.tobytes() for value in row), digest_size=16).digest() for row in rows)
