"""A holder reads a data file as workers do, and takes the same files for true."""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np
import pytest

from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.tensor_files import encode_tensors, map_tensors
from solvent.ml.training.tensors import ArtifactError
from solvent.node.blobs.samples import WrongSamples, check_samples
from solvent.runtime.codec import replace

SAMPLES = {
    "pixels": np.arange(7 * 30, dtype=np.uint8).reshape(7, 30),
    "label": np.arange(7, dtype=np.int32),
    "long": np.arange(7 * 1500, dtype=np.float32).reshape(7, 1500),
}
DATA = Dataset(SAMPLES).source(bytes(32), 2)
LAYOUT = {field.name: (field.dtype, (7, *field.shape)) for field in DATA.fields}


def rewritten(data: bytes, old: str, new: str) -> bytes:
    """A safetensors file with another header."""
    length = int.from_bytes(data[:8], "little")
    header = data[8 : 8 + length].decode().replace(old, new, 1).encode()
    return len(header).to_bytes(8, "little") + header + data[8 + length :]


def test_the_samples_that_a_task_names_are_recognised(tmp_path: Path) -> None:
    path = tmp_path / "data"
    path.write_bytes(encode_tensors(SAMPLES))
    check_samples(path, DATA)
    with pytest.raises(WrongSamples, match="the task names 0000"):
        check_samples(path, replace(DATA, root=bytes(32)))


GOOD = encode_tensors(SAMPLES)
OTHERS = {
    "nothing": b"",
    "nothing that is one": b"hello, world",
    "a header longer than the file": (10**6).to_bytes(8, "little") + b"{}",
    "no JSON": rewritten(GOOD, "{", "{{"),
    "another name": rewritten(GOOD, "pixels", "points"),
    "another type": rewritten(GOOD, "I32", "U32"),
    "another shape": rewritten(GOOD, "[7,30]", "[30,7]"),
    "a tensor too few": encode_tensors({name: SAMPLES[name] for name in ("pixels", "label")}),
    "a sample too few": encode_tensors({name: array[:6] for name, array in SAMPLES.items()}),
    "bytes at the end": GOOD + b"more",
    "bytes that are missing": GOOD[:-4],
    "two tensors in one place": rewritten(GOOD, "[42000,42028]", "[41972,42000]"),
}


@pytest.mark.parametrize("case", OTHERS)
def test_any_other_file_is_refused_as_workers_refuse_it(tmp_path: Path, case: str) -> None:
    assert json.loads(GOOD[8 : 8 + int.from_bytes(GOOD[:8], "little")])["label"]["data_offsets"] == [42000, 42028]
    path = tmp_path / "data"
    path.write_bytes(OTHERS[case])
    with pytest.raises(WrongSamples):
        check_samples(path, DATA)
    with pytest.raises(ArtifactError):
        map_tensors(path, LAYOUT)
