"""Folders whose numbers agree with each other, and still ask for far more work than their bytes hold."""

from __future__ import annotations

import zlib
from base64 import b85encode
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from solvent.bench.market.harness.tasks import START, TRAINING, WIDTH
from solvent.formats.model_format import MAX_JSON, MAX_VALUES, PLAIN, ModelFormat, with_format
from solvent.runtime.codec import encode, replace
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import proofs
from solvent.runtime.vm.check import decode_program, hash_program
from solvent.runtime.vm.program import MAX_EXACT_NODES, MAX_NODES, Input, Named, Node, Program
from tests.solvent.certificates.own_chain import OwnChain

MOST = 2**31 - 1
EMPTY_TABLE = tensor_root(b"")
ONE = 0x3F800000


def change_training(chain: OwnChain, *nodes: Node, metrics: tuple[Named, ...] = ()) -> None:
    """Append nodes to the harness's training step. The first is its value 7."""
    chain.records[chain.name_program(hash_program(encode(TRAINING)))] = replace(
        TRAINING, nodes=TRAINING.nodes + nodes, metrics=metrics
    )


def prune(chain: OwnChain) -> None:
    """Leave out the checkpoints, and the scalars, whose sizes would show the number of steps."""
    for name in ("proofs 0", "settlements 0"):
        del chain.records[name]
    program = Program(1, TRAINING.inputs[:1], (), (Named("w", 0),), ())
    chain.records[chain.name_program(hash_program(encode(TRAINING)))] = program
    chain.change_spec(scalar_names=(), scalars_root=EMPTY_TABLE, audits=1)
    (chain.folder / "scalars.bin").unlink()


def lift_limits(chain: OwnChain) -> None:
    for name in ("parameters", "founding parameters"):
        market = replace(chain.records[name].market, maximum_steps=2**62, maximum_segments=2**32 - 1)
        chain.records[name] = replace(chain.records[name], market=market)


def lengthen(chain: OwnChain, steps: int, interval: int) -> None:
    prune(chain)
    lift_limits(chain)
    chain.change_spec(steps=steps, scalar_rows=steps, checkpoint_interval=interval)


def widen_table(chain: OwnChain) -> None:
    prune(chain)
    chain.change_spec(scalar_rows=2**62)


def enlarge_batch(chain: OwnChain, rows: int) -> None:
    inputs = (TRAINING.inputs[0], Input("batch", "x", "f32", (rows, WIDTH)), TRAINING.inputs[2])
    chain.records[chain.name_program(hash_program(encode(TRAINING)))] = replace(TRAINING, inputs=inputs)
    chain.change_spec(data=replace(chain.records["tasks 0"].spec.data, batch_size=rows))


def repeat_metric(chain: OwnChain) -> None:
    metrics = tuple(Named(f"{number:05}", 7) for number in range(50_000))
    change_training(chain, Node("fill", (ONE, 2**24), ()), metrics=metrics)


def loop_over_heads(chain: OwnChain) -> None:
    """Add layers of attention with 2^18 heads each. They need little memory, but kernel calls for every head."""
    heads, tokens = 2**18, 256
    repeated = (0, 0, 0, 0, 0)
    whole = (0, tokens**2, tokens**2, tokens, 1)
    nodes: list[Node] = []
    for scores in range(7, 5_000, 5):
        probabilities = scores + 3
        nodes += [
            Node("batch_matmul", (heads, 1, tokens, tokens, 1, *repeated, *repeated, 0), (0, 0)),
            Node("softmax", (ONE, 0), (scores,)),
            Node("batch_matmul", (heads, 1, tokens, 1, tokens, *whole, *repeated, 0), (probabilities, 0)),
        ]
    change_training(chain, *nodes)


def start_from_itself(chain: OwnChain) -> None:
    chain.records["origins 0"] = (proofs.Origin(chain.ids[0], chain.records["tasks 0"].final_root, 1, 0),)


def add_ancestors(chain: OwnChain, inits: list[Program]) -> None:
    """Make the certified task the last of a line of others, with these init programs, the nearest first."""
    task = chain.records["tasks 0"]
    for number, init in enumerate(inits, 1):
        ancestor = tensor_root(b"ancestor %d" % number)
        chain.ids.append(ancestor)
        chain.records[f"origins {number - 1}"] = (proofs.Origin(ancestor, task.final_root, 1, 0),)
        spec = replace(task.spec, seed=1000 + number, init_program=chain.add_program(init))
        chain.records[f"tasks {number}"] = replace(task, spec=spec)


def build_costly_init(value: int = 0) -> Program:
    """Return an init program whose nodes are all distinct, so that it takes as long to check as any."""
    fills = tuple(Node("fill", (value, 1 + size), ()) for size in range(MAX_NODES - 1))
    return replace(START, nodes=START.nodes + fills)


def build_deep_init(distinct: int, value: int = 0) -> Program:
    """Return an init program with the most nodes and nearly the most bytes, and so many distinct ones."""
    sizes = (2**16 + number % distinct for number in range(MAX_EXACT_NODES - 2))
    fills = tuple(Node("fill", (ONE + value, size, 1, 1, 1, 1, 1, 1, 1), ()) for size in sizes)
    program = replace(START, nodes=START.nodes + fills)
    return replace(program, metrics=tuple(Named(f"{number:05}", 1) for number in range(75_000)))


def end_with_fault(program: Program) -> Program:
    """Add a fault that only the last of a program's checks finds."""
    return replace(program, metrics=(*program.metrics, Named("z", 2**20)))


def add_invalid_ancestor(chain: OwnChain) -> None:
    """Hide a small invalid program among 24 valid and costly ones."""
    inits = [*map(build_costly_init, range(24))]
    inits.insert(12, replace(START, nodes=(*START.nodes, Node("fill", (0, 0), ()))))
    add_ancestors(chain, inits)


def build_compressed_init(number: int) -> Program:
    """Return an init program whose format expands a thousandfold, and is of no model."""
    text = f"[{number}," + "0," * (MAX_VALUES - 1) + '"' + "a" * (MAX_JSON - 3 * MAX_VALUES) + '"]'
    encoded = b85encode(zlib.compress(text.encode())).decode()
    with mock.patch.object(ModelFormat, "encode", return_value=encoded):
        return decode_program(with_format(encode(START), PLAIN))


def fill_header(folder: Path) -> None:
    (samples,) = folder.glob("reproduce/inputs/data-*")
    header = b'{"x":[' + b"[]," * 5_000_000 + b"[]]}"
    samples.write_bytes(len(header).to_bytes(8, "little") + header)


EXTREMES: dict[str, tuple[Callable[[OwnChain], object], str]] = {
    "no interval": (lambda chain: chain.change_spec(checkpoint_interval=0), "a checkpoint every 0 steps"),
    "own origin": (start_from_itself, "starts from its own result"),
    "endless steps": (lambda chain: lengthen(chain, 2**62, 2**61), "steps: 1 to 4294967295"),
    "endless segments": (lambda chain: lengthen(chain, MOST, 1), "checkpoints: at most 262144"),
    "most segments": (lambda chain: lengthen(chain, MOST, 2**13), "^262,145 segments: 2,147,483,648 program runs"),
    "empty table": (widen_table, "rows of scalars take 2\\^63 bytes"),
    "large batch": (lambda chain: enlarge_batch(chain, 2**29), "9 program runs on 4,294,967,296 samples"),
    "repeated metric": (repeat_metric, "TB of memory, but only"),
    "long loop": (loop_over_heads, "TB of memory, but only"),
    "long header": (lambda chain: fill_header(chain.folder), "header of .* has more than"),
    "invalid ancestor": (add_invalid_ancestor, "dimension 0 is outside"),
    "invalid deep program": (
        lambda chain: add_ancestors(chain, [end_with_fault(build_deep_init(5_000))]),
        "value 1048576 does not exist",
    ),
    "long lineage": (lambda chain: add_ancestors(chain, [build_costly_init()] * 600), "^3,005 segments"),
    "compressed formats": (
        lambda chain: add_ancestors(chain, [*map(build_compressed_init, range(120))]),
        "^605 segments",
    ),
}
"""Each change of the harness's folder, with a pattern for the output."""
