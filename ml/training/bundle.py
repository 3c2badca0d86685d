"""A *bundle*: everything a submitter holds of one task, in one folder, so that no user code runs after the capture.

``bundle.task`` is a canonical record with the three programs and the figures; ``data.safetensors`` and
``test.safetensors`` hold the samples, ``scalars.bin`` the table of step scalars, ``start.safetensors`` the weights that
the submitter brings, ``comparison.json`` what a comparison with PyTorch found. ``solvent.ml.capture.file`` writes
bundles from Python files, in a process of its own; the command line reads them without PyTorch.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from solvent.blobs import root_of_file
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.executor import Executor
from solvent.ml.progress import stage
from solvent.ml.training.atomic_files import PRIVATE, write_atomically
from solvent.ml.training.hashing import hash_tensors, join_roots
from solvent.ml.training.job import standalone_job
from solvent.ml.training.tensor_files import decode_tensors, encode_tensors, map_tensors, parse_tensors, write_tensors
from solvent.ml.training.tensors import ArtifactError, Layout, Tensors
from solvent.runtime.codec import U32, U63, U64, Hash, Record, decode, encode
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.vm.check import CheckedProgram, check_program, decode_program
from solvent.runtime.vm.job import DataSource, Field

DATA_FILE, TEST_FILE, SCALARS_FILE, RECORD_FILE = "data.safetensors", "test.safetensors", "scalars.bin", "bundle.task"
HOME_FILE = "home.safetensors"
MAP = "map of "
"""Stands in that file before the name of the weights that read mapped samples."""
MAPPED_FIELD, FEATURES_FIELD = "mapped samples", "features of samples"
AT_HOME = {
    MAPPED_FIELD: "reads mapped samples, and the map is",
    FEATURES_FIELD: "starts with layers that ran locally, whose weights are",
}
"""What is missing of a model that was trained on such a field."""
COMPARISON_FILE, NOTE_FILE, START_FILE = "comparison.json", "data.txt", "start.safetensors"


class ModelTensor(Record):
    """A tensor of the training state that belongs to the model, and its name in PyTorch's ``state_dict``."""

    state: str
    name: str


class BundleRecord(Record):
    """The figures of a bundle. Programs are canonical bytes; no ``init`` is there where another task's state is the
    first one."""

    train: bytes
    init: bytes
    evaluation: bytes
    evaluation_batch: U63
    data_root: Hash
    samples: U63
    test_samples: U63
    fields: tuple[Field, ...]
    batch_size: U63
    steps: U63
    scalar_names: tuple[str, ...]
    model_tensors: tuple[ModelTensor, ...]


class Terms(Record):
    """What a submitter chooses for one submission, beside the bundle. Without a ``precision`` the task is exact.

    It does ``steps`` of the bundle's, from ``first_step`` on; ``start`` is the root of the state in which the task
    ``base`` ended, if it starts from that.
    """

    salt: Hash
    base: bytes
    start: Hash
    first_step: U63
    steps: U63
    seed: U64
    order_seed: Hash
    checkpoint_interval: U63
    precision: str
    tau_max: U32
    audits: U63
    verifiers: U63
    price_limit: U63
    training_blocks: U63


@dataclass(frozen=True)
class Bundle:
    """A bundle on disk."""

    folder: Path
    record: BundleRecord

    @classmethod
    def open(cls, folder: Path) -> Bundle:
        """Read a bundle's record. Raises `ArtifactError` where there is none."""
        try:
            return cls(folder, decode((folder / RECORD_FILE).read_bytes(), BundleRecord))
        except (OSError, CodecError) as error:
            raise ArtifactError(
                f"{folder} is not a compiled task; create one with `solvent task compile --out`: {error}"
            ) from None

    def read(self, name: str) -> bytes:
        return (self.folder / name).read_bytes()

    @property
    def data(self) -> bytes:
        return self.read(DATA_FILE)

    @property
    def data_file(self) -> Path:
        """Where the samples lie; `data` holds them all in memory."""
        return self.folder / DATA_FILE

    @property
    def scalars(self) -> bytes:
        return self.read(SCALARS_FILE)

    @property
    def start_layout(self) -> Layout:
        """The tensors that the init program reads: weights that are not drawn anew."""
        if not self.record.init:
            return {}
        start = check_program(decode_program(self.record.init)).start_state
        return {name: (kind.dtype, kind.shape) for name, _, kind in start}

    @property
    def start(self) -> Tensors:
        """The weights that the submitter brings."""
        layout = self.start_layout
        return decode_tensors(self.read(START_FILE), layout) if layout else {}

    @cached_property
    def start_roots(self) -> dict[str, bytes]:
        """The root of each tensor that the submitter brings."""
        return hash_weights(self.start)

    @cached_property
    def start_root(self) -> bytes:
        """The root of the weights that the submitter brings, as a state."""
        return join_roots(self.start, self.start_roots)

    @property
    def compared_steps(self) -> int:
        """Over how many steps the program trained as PyTorch does; 0 where nobody has compared them."""
        return int(self._comparison().get("steps", 0))

    @property
    def comparison_note(self) -> str:
        """How PyTorch was run for the comparison, where that is not quite what the user wrote."""
        return str(self._comparison().get("note", ""))

    def _comparison(self) -> dict[str, Any]:
        path = self.folder / COMPARISON_FILE
        return dict(json.loads(path.read_bytes())) if path.is_file() else {}

    @property
    def data_note(self) -> str:
        """What was taken for the target in the data, and what its numbers mean; empty where the user said it."""
        path = self.folder / NOTE_FILE
        return path.read_text(encoding="utf-8") if path.is_file() else ""

    def spec(self, terms: Terms) -> TaskSpec:
        """The task that a submission under these terms asks for."""
        record = self.record
        scalars_root = tensor_root(self.scalars)
        source = DataSource(record.data_root, record.samples, record.fields, terms.order_seed, record.batch_size)
        with stage("hashing the data file"):
            data_blob = root_of_file(self.data_file)
        return TaskSpec(
            salt=terms.salt,
            program=check_program(decode_program(record.train)).root,
            init_program=check_program(decode_program(record.init)).root if record.init else b"",
            base=terms.base,
            start=terms.start,
            first_step=terms.first_step,
            seed=terms.seed,
            data=source,
            data_blob=data_blob,
            scalar_names=record.scalar_names,
            scalars_root=scalars_root,
            scalars_blob=scalars_root,
            scalar_rows=record.steps,
            steps=terms.steps,
            checkpoint_interval=terms.checkpoint_interval,
            mode="tolerant" if terms.precision else "exact",
            precision=terms.precision,
            tau_max=terms.tau_max,
            audits=terms.audits,
            verifiers=terms.verifiers,
            price_limit=terms.price_limit,
            training_blocks=terms.training_blocks,
        )

    def export(self, state: Mapping[str, np.ndarray]) -> Tensors:
        """The model's tensors under the names of PyTorch's ``state_dict``, with those that stayed at home."""
        return self.complete({tensor.name: state[tensor.state] for tensor in self.record.model_tensors})

    @property
    def home(self) -> Tensors:
        """What the network does not see: weights of a first part that runs at home, and the map of samples."""
        path = self.folder / HOME_FILE
        return parse_tensors(path.read_bytes()) if path.is_file() else {}

    def complete(self, trained: Mapping[str, np.ndarray]) -> Tensors:
        """The whole model, which reads plain samples, of the weights that the network has ``trained``. Raises
        `ArtifactError` where what stayed at home is missing."""
        self.require_whole()
        home = self.home
        maps = {name.removeprefix(MAP): home.pop(name) for name in [*home] if name.startswith(MAP)}
        mapped = {name: trained[name].astype(np.float64) @ matrix for name, matrix in maps.items()}
        return home | dict(trained) | {name: weight.astype(np.float32) for name, weight in mapped.items()}

    @property
    def is_whole(self) -> bool:
        """Whether what stayed at home is here, if anything did. It is not in a folder that was read from a URL."""
        return not stays_at_home(self.record.fields) or (self.folder / HOME_FILE).is_file()

    def require_whole(self) -> None:
        """Raises `ArtifactError` where what stayed at home is not here."""
        if not self.is_whole:
            require_nothing_at_home(self.record.fields)

    def accuracy(self, state: Mapping[str, np.ndarray], threads: int = 1) -> float | None:
        """The part of the test samples (or of their places) that the model classifies rightly; negative labels do not
        count. None without a test set, or where the targets are no classes."""
        record = self.record
        if record.test_samples == 0:
            return None
        test, evaluation = self._test_fields(), check_program(decode_program(record.evaluation))
        given = {one.name: test[one.name] for one in evaluation.program.inputs if one.kind == "batch"}
        others = [test[field.name] for field in record.fields if field.name not in given]
        if not others or not any(metric.name == "logits" for metric in evaluation.program.metrics):
            return None
        target = others[0]
        if target.dtype != np.int32 or not (target >= 0).any():
            return None
        right, known, first = 0, 0, 0
        for logits in predict(evaluation, state, record, given, threads):
            wanted = target[first : first + len(logits)]
            first += len(logits)
            # PyTorch's losses want the classes of a sample's places in the second dimension; many models have them last
            second = logits.ndim > 2 and logits.shape[:-1] != wanted.shape
            found = logits.argmax(axis=1 if second else -1)
            if found.size != wanted.size or logits.size == wanted.size:  # one output tells no classes apart
                return None
            right += int((found.reshape(-1) == wanted.reshape(-1))[wanted.reshape(-1) >= 0].sum())
            known += int((wanted >= 0).sum())
        return right / known

    def held_out_loss(
        self, state: Mapping[str, np.ndarray], threads: int = 1, batches: int | None = None
    ) -> float | None:
        """The mean loss of the test samples, or of so many ``batches`` of them, as a step of training computes it,
        dropout and all. Only whole batches count; None where there is not a single one."""
        record, size = self.record, self.record.batch_size
        if record.test_samples < size:
            return None
        test, train = self._test_fields(), check_program(decode_program(record.train))
        executor, job = Executor(train, threads), standalone_job(train, record.scalar_names)
        scalars = np.frombuffer(self.scalars, "<f4", len(record.scalar_names))  # of the update, which is thrown away
        losses = []
        for first in range(0, record.test_samples - size + 1, size)[:batches]:
            batch = {name: array[first : first + size] for name, array in test.items()}
            losses.append(executor.run_step(state, job, 0, batch, scalars).metrics["loss"])
        return float(np.mean(losses, dtype=np.float64))

    def blank_state(self) -> Tensors:
        """A state of zeros, to try on whether the model can be scored: that does not hang on its weights."""
        layout = check_program(decode_program(self.record.train)).state
        return {name: np.zeros(kind.shape, DTYPES[kind.dtype]) for name, _, kind in layout}

    def _test_fields(self) -> Tensors:
        record = self.record
        layout = {field.name: (field.dtype, (record.test_samples, *field.shape)) for field in record.fields}
        return map_tensors(self.folder / TEST_FILE, layout)


def hash_weights(weights: Mapping[str, np.ndarray]) -> dict[str, bytes]:
    """Compute the root of each tensor, as a stage that reports its progress."""
    roots = dict[str, bytes]()
    with stage("hashing the weights", len(weights), "tensors") as advance:
        for name, tensor in weights.items():
            roots |= hash_tensors({name: tensor})
            advance(len(roots))
    return roots


def save_data_note(folder: Path, note: str) -> None:
    """Keep with a bundle what the reader of its data has to tell."""
    write_atomically(folder / NOTE_FILE, note.encode())


def stays_at_home(fields: Iterable[Field]) -> str:
    """What is missing of a model without what stayed at home; empty where nothing did."""
    return next((AT_HOME[field.name] for field in fields if field.name in AT_HOME), "")


def require_nothing_at_home(fields: Iterable[Field]) -> None:
    """Raises `ArtifactError` where a model is not whole without what stayed at home."""
    if missing := stays_at_home(fields):
        raise ArtifactError(
            f"this model {missing} in {HOME_FILE} in the compiled task's folder on the submitter's machine: run the "
            "command there, and pass that folder with --bundle"
        )


def save_home(folder: Path, weights: Mapping[str, np.ndarray]) -> None:
    """Keep with a bundle what the network does not see, for the eyes of its owner. That may be a part without
    weights."""
    write_atomically(folder / HOME_FILE, encode_tensors(weights), PRIVATE)


def save_comparison(folder: Path, steps: int, note: str = "") -> None:
    """Keep with a bundle over how many steps its program trained as PyTorch does, and how that was run."""
    write_atomically(folder / COMPARISON_FILE, json.dumps({"steps": steps, "note": note}).encode())


def save_bundle(
    folder: Path, record: BundleRecord, data: Mapping[str, np.ndarray], test: Mapping[str, np.ndarray], scalars: bytes,
    start: Mapping[str, np.ndarray] | None = None,
) -> None:  # fmt: skip
    """Write a bundle; the record comes last, so that a folder with one is whole."""
    write_tensors(folder / DATA_FILE, data)
    write_tensors(folder / TEST_FILE, test)
    write_atomically(folder / SCALARS_FILE, scalars)
    write_atomically(folder / START_FILE, encode_tensors(start or {}))
    write_atomically(folder / RECORD_FILE, encode(record))


def predict(
    evaluation: CheckedProgram, state: Mapping[str, np.ndarray], record: BundleRecord, given: Mapping[str, np.ndarray],
    threads: int,
) -> Iterator[np.ndarray]:  # fmt: skip
    """What the model gives for each sample, by the exact kernels, in batches. ``given``: its inputs by field."""
    size = record.evaluation_batch
    job = standalone_job(evaluation)
    executor = Executor(evaluation, threads)
    samples = len(next(iter(given.values())))
    for first in range(0, samples, size):
        rows = min(size, samples - first)
        batch = {name: np.zeros((size, *field.shape[1:]), field.dtype) for name, field in given.items()}
        for name, field in given.items():
            batch[name][:rows] = field[first : first + rows]
        yield executor.run_step(state, job, 0, batch, ()).metrics["logits"][:rows]
