"""Functions that tests call in the web worker. Most also run natively, where they give the expected result."""

from __future__ import annotations

import ctypes
import mmap
import os
import pickle
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path

import numpy as np
from nacl import bindings
from nacl.exceptions import BadSignatureError, CryptoError

from solvent.machine.resources import available_memory
from solvent.ml.exact import selftest
from solvent.ml.exact.backend import DTYPES, FLOAT_OPCODES, Instruction
from solvent.ml.exact.definition import apply_once
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.halves import narrow_floats, widen_halves
from solvent.ml.training.job import epoch_order
from solvent.runtime.vm.job import DataSource
from solvent.runtime.vm.types import TensorType

_ballast = []


def digest(array: np.ndarray) -> str:
    return blake2b(array.tobytes(), digest_size=8).hexdigest()


def digest_result(machine, result: np.ndarray | None) -> str | None:
    """Digest what a machine's method returned. A masked matmul defines nothing above its diagonal."""
    if result is None:
        return None
    match machine.schedule:
        case [Instruction(op="batch_matmul", scalars=(_, 1), sizes=(_, _, rows, columns, _))]:
            return digest(np.tril(result.view(np.uint32).reshape(-1, rows, columns)))
    return digest(result)


def replay_recording(path, emit=None):
    """Repeat what `recording` saw. Return the tests in which a result differs, and the kernels that ran."""
    backend = open_backend()
    different = set()
    kernels = set()
    with Path(path).open("rb") as file:
        while file.peek():
            test = pickle.load(file)
            opening, calls = pickle.load(file)
            machine = backend.open(*pickle.loads(opening))
            kernels.update(instruction.op for instruction in [*machine.schedule, *machine._placement.once])
            for method, arguments, expected in calls:
                if digest_result(machine, getattr(machine, method)(*pickle.loads(arguments))) != expected:
                    different.add(test)
    return {"different": sorted(different), "kernels": sorted(kernels)}


def sweep_operations(stride, emit=None):
    """Apply each element-wise operation to all triples of special values, and to every ``stride``-th bit pattern."""
    swept = np.arange(0, 2**32, stride, dtype=np.int64).astype(np.uint32)
    specials = np.meshgrid(*[selftest.SPECIALS] * 3)
    others = [swept, selftest.words(len(swept), 1), swept[::-1]]
    operands = [np.concatenate([first.ravel(), rest]) for first, rest in zip(specials, others, strict=True)]
    arities = {op: len(opcode.operation.sources) for op, opcode in FLOAT_OPCODES.items()}
    cases = [(op, (), ["f32"] * arity) for op, arity in (arities | {"relu": 1, "relu_backward": 2}).items()]
    for op, example in selftest.operation_examples():
        cases.append((op, example.attributes, [kind.dtype for kind in example.inputs]))

    backend = open_backend()
    digests = {}
    for op, attributes, dtypes in cases:
        checked = apply_once(op, attributes, [TensorType(dtype, operands[0].shape) for dtype in dtypes])
        inputs = [operand.view(DTYPES[dtype]) for operand, dtype in zip(operands, dtypes, strict=False)]
        digests[f"{op} {attributes}"] = [*map(digest, selftest.compute_node(backend, checked, inputs))]
    floats = operands[0].view(np.float32)
    for suffix in ("bf16", "f16"):
        digests[suffix] = digest(widen_halves(narrow_floats(floats[~np.isnan(floats)], suffix), suffix))
    return digests


def order_samples(count, emit=None):
    return digest(epoch_order(DataSource(bytes(32), count, (), bytes(range(32)), 1), 3))


def call_sodium(calls, emit=None):
    return [_call_sodium(name, *map(bytes.fromhex, arguments)) for name, *arguments in calls]


def _call_sodium(name, *arguments):
    try:
        return repr(getattr(bindings, name)(*arguments))
    except BadSignatureError:
        return "bad signature"
    except CryptoError:
        return "refused"


def describe_folder(folder, emit=None):
    """Return each file's name and size, and digests of what reading, seeking and mapping give."""
    described = []
    for path in sorted(filter(Path.is_file, Path(folder).rglob("*"))):
        size = path.stat().st_size
        with path.open("rb") as file:
            contents = [file.read(), file.read(1)]
            file.seek(-(size // 3), os.SEEK_END)
            contents.append(file.read(100))
            contents.append(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) if size else b"")
        described.append([str(path.relative_to(folder)), size, *(blake2b(part).hexdigest() for part in contents)])
    return described


def list_paths(request, emit):
    return sorted(map(str, Path().rglob("*")))


def map_ignoring_errors(request, emit):
    """Act like a verifier that takes any OSError for a malformed file."""
    with suppress(OSError), Path(request["path"]).open("rb") as file:
        for _ in range(request.get("times", 1)):
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ).close()
        return "verified"
    return "failed"


def fill_memory(address, emit):
    """Allocate the memory below an address, without touching it."""
    for size in (2**26, 2**16):
        while (block := np.empty(size, np.uint8)).ctypes.data < address:
            _ballast.append(block)


def get_available_memory(request, emit):
    return available_memory()


def echo(request, emit):
    emit(request)
    return request


def spin(request, emit):
    emit(None)
    while True:
        pass


def trap(request, emit):
    ctypes.memset(2**32 - 16, 0, 8)
