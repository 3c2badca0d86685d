"""Finding start tensors in a base model's files, whatever they are called and however they were cast."""

from __future__ import annotations

import itertools
import json
import random
from contextlib import suppress
from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

from solvent.ml.training.tensors import ArtifactError
from solvent.ml.training.weights.base_files import Search, TensorIdentity, find_tensors, parse_index
from solvent.runtime.commitments import tensor_root

FORMATS = {torch.float32: "f32", torch.bfloat16: "bf16", torch.float16: "f16"}
TIES = torch.tensor([1 + 2**-8, 1 + 3 * 2**-8, 1 + 2**-11, -0.0, 1e-7, 7e4])
VALUES = torch.cat([TIES, torch.randn(30, generator=torch.Generator().manual_seed(0))]).reshape(4, 9)


def want(tensor: torch.Tensor) -> TensorIdentity:
    content = tensor.contiguous().reshape(-1).view(torch.uint8).numpy().tobytes()
    return TensorIdentity(FORMATS[tensor.dtype], tuple(tensor.shape), tensor_root(content))


def stream(data: bytes, wanted: list[TensorIdentity], size: int) -> dict[bytes, bytes]:
    """Search a file that arrives in pieces of ``size``, after a start that broke off."""
    found = dict[bytes, bytes]()
    search = Search(wanted, lambda root, array: found.update({root: array.tobytes()}))
    search.take(0, data[:20])
    for offset in range(0, len(data), size):
        search.take(offset, data[offset : offset + size])
    return found


@pytest.mark.parametrize(("stored", "loaded"), list(itertools.product(FORMATS, repeat=2)), ids=str)
def test_a_tensor_is_found_as_pytorch_casts_it(stored: torch.dtype, loaded: torch.dtype, tmp_path: Path) -> None:
    tensors = {"w": VALUES.to(stored), "scalar": torch.tensor(0.3, dtype=stored)}
    save_file(tensors | {"positions": torch.arange(3)}, tmp_path / "file")
    wanted = {want(form) for one in tensors.values() for form in (one.to(loaded), one.to(loaded).float())}
    found = dict(find_tensors(tmp_path / "file", [*wanted, want(VALUES + 1), want(VALUES.T)]))
    assert set(found) == {one.root for one in wanted}
    assert all(tensor_root(array.tobytes()) == root for root, array in found.items())
    for size in (1, 7, 10**6):
        streamed = stream((tmp_path / "file").read_bytes(), [*wanted, want(VALUES + 1)], size)
        assert streamed == {root: array.tobytes() for root, array in found.items()}


@pytest.mark.parametrize("names", [[], ["../x"], ["//host/x"], ["http://host/x"], ["a?b"], [3], [[]], range(257)])
def test_an_index_names_only_a_few_files_beside_itself(names: list[object]) -> None:
    listed = {str(at): f"{name}" if isinstance(names, range) else name for at, name in enumerate(names)}
    with pytest.raises(ArtifactError, match="not a safetensors index"):
        parse_index(json.dumps({"weight_map": listed}).encode())


def test_damaged_files_raise_only_artifact_errors_and_yield_only_what_is_wanted(tmp_path: Path) -> None:
    draw, path = random.Random(0), tmp_path / "file"
    save_file({"w": VALUES, "h": VALUES.bfloat16()}, path)
    file, index = path.read_bytes(), json.dumps({"weight_map": {"w": "b.safetensors", "h": "a.safetensors"}}).encode()
    assert parse_index(index) == ["a.safetensors", "b.safetensors"]

    def damage(data: bytes) -> bytes:
        at = draw.randrange(min(len(data), 150))
        return data[:at] + bytes([draw.choice(b'0129[]{}",:/F\xff')]) + data[at + 1 : draw.choice([None, None, at])]

    for number in range(200):
        (path := tmp_path / str(number)).write_bytes(damage(file))
        with suppress(ArtifactError):
            assert {root for root, _ in find_tensors(path, [want(VALUES)])} <= {want(VALUES).root}
        with suppress(ArtifactError):
            assert stream(path.read_bytes(), [want(VALUES)], 50).keys() <= {want(VALUES).root}
        with suppress(ArtifactError):
            assert not any("/" in name or ":" in name for name in parse_index(damage(index)))
