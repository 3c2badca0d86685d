"""Bundles: a compiled task in one folder, so that no user code runs after the capture.

``bundle.task`` is a canonical record with the three programs and the hyperparameters. ``data.safetensors`` and
``test.safetensors`` hold the samples, ``scalars.bin`` the table of step scalars, ``start.safetensors`` the weights to
upload, and ``comparison.json`` the result of the comparison with PyTorch. An encoder's ``forms.bin`` has its training
program with and without padding. If the compiler moved nodes, ``traced_forms.bin`` has both in the traced order.
If it added reports for a trainer's logs, ``unreported_forms.bin`` has both without them.
``solvent.ml.capture.compile_file`` writes bundles in a subprocess, and the command line reads them without PyTorch.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from solvent.connection.blobs import root_of_file
from solvent.formats.half_precision import find_halves, join_name, split_name
from solvent.formats.model_format import PLAIN, ModelFormat, decode_format, read_format, with_format
from solvent.formats.step_programs import hash_steps, map_steps
from solvent.machine.atomic_files import PRIVATE, write_atomically
from solvent.ml.exact.backend import DTYPES
from solvent.ml.exact.executor import Executor
from solvent.ml.exact.halves import widen_halves
from solvent.ml.progress import stage
from solvent.ml.training.checkpoints.metric_log import list_reports
from solvent.ml.training.datasets.repeated_rows import map_samples, write_all_samples
from solvent.ml.training.differences import Difference, Kind
from solvent.ml.training.environment import Environment
from solvent.ml.training.hashing import hash_tensors
from solvent.ml.training.job import standalone_job
from solvent.ml.training.large_arrays import page_out
from solvent.ml.training.local_tensors import (
    LOCAL_TENSORS_FILE,
    find_local_tensors,
    find_referenced,
    local_tensors_folder,
)
from solvent.ml.training.precision.half_programs import Formats, narrow_init, narrow_program, widen_program
from solvent.ml.training.proof import state_layout
from solvent.ml.training.tensor_files import (
    encode_tensors,
    map_file,
    map_tensors,
    parse_tensors,
    write_tensors,
)
from solvent.ml.training.tensors import (
    ArtifactError,
    Layout,
    Tensors,
    layout_of,
    require_layout,
    samples_layout,
    widen_tensor,
)
from solvent.ml.training.updates import choose_order, find_update_ends
from solvent.ml.training.weights.start_weights import find_untouched
from solvent.ml.training.weights.weight_cache import list_shared, read_shared
from solvent.runtime.codec import U32, U63, U64, Hash, Record, decode, encode, replace
from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes, check_steps
from solvent.runtime.vm.check import CheckedProgram
from solvent.runtime.vm.job import DataSource, Field
from solvent.runtime.vm.plan import MAX_PACKED_BYTES, StepPrograms
from solvent.runtime.vm.program import MAX_EXACT_PROGRAM_BYTES

DATA_FILE, TEST_FILE, SCALARS_FILE, RECORD_FILE = "data.safetensors", "test.safetensors", "scalars.bin", "bundle.task"
MAX_RECORD_BYTES = MAX_PACKED_BYTES + 3 * MAX_EXACT_PROGRAM_BYTES
"""The size limit of a bundle's record: its step programs, two others, and the hyperparameters."""
FORMAT_FILE = "format.txt"
MAY_STOP_FILE = "may-stop"
"""An empty file that stands for ``TrainingConfig.may_stop``."""
MAP = "map of "
"""In `LOCAL_TENSORS_FILE`, the prefix of a map's name. The name of the weights that read mapped samples follows."""
MAPPED_FIELD, FEATURES_FIELD = "mapped samples", "features of samples"
LOCAL_LAYERS = {
    MAPPED_FIELD: "reads mapped samples, and the map is",
    FEATURES_FIELD: "starts with layers that ran locally, whose weights are",
}
"""By field name, what a model that was trained on that field lacks."""
COMPARISON_FILE, NOTE_FILE, START_FILE = "comparison.json", "data.txt", "start.safetensors"
REPOSITORY_FILE = "repository.txt"
HYPERPARAMETERS_FILE = "hyperparameters.json"
FORMS_FILE = "forms.bin"
TRACED_FORMS_FILE = "traced_forms.bin"
UNREPORTED_FORMS_FILE = "unreported_forms.bin"
SCALAR_BOUNDS_FILE = "scalar_bounds.json"
ENVIRONMENT_FILE = "environment.json"
FRESH_FILE = "fresh_tensors.json"
SEED_FILE = "seed.bin"
SEED_BYTES = 8
COMPANIONS = "companions"
"""The folder of the files that are saved beside the model, such as a tokenizer's."""


class ModelTensor(Record):
    """A tensor of the training state that belongs to the model, and its name in PyTorch's ``state_dict``."""

    state: str
    name: str


@dataclass(frozen=True)
class ComparisonRecord:
    """What was compared with PyTorch, and the notes on it. The properties of `Bundle` explain each field."""

    steps: int = 0
    note: str = ""
    padding: float = 0
    difference: str = ""
    assumption: str = ""
    summary: str = ""
    loop: str = ""
    refusals: Sequence[Difference] = ()
    shows_lengths: bool = False


class BundleRecord(Record):
    """A bundle's programs, as canonical bytes, and hyperparameters. A continued task has no ``init``.

    ``train`` is one program, or several with their order (`solvent.formats.step_programs`).
    """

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


class ProgramForms(Record):
    """A float32 training program with and without padding (`solvent.ml.capture.passes.unpadding`); twice the same if
    it cannot skip any. Each is stored as `BundleRecord.train` is."""

    padded: bytes
    unpadded: bytes


class Terms(Record):
    """A submitter's choices for one submission of a bundle. Without a ``precision`` the task is exact.

    The task runs ``steps`` of the bundle's steps, from ``first_step`` on. If it starts from the task ``base``,
    ``start`` is the root of that task's final state.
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
            return cls(folder, decode((folder / RECORD_FILE).read_bytes(), BundleRecord, MAX_RECORD_BYTES))
        except (OSError, CodecError) as error:
            raise ArtifactError(
                f"{folder} is not a compiled task; create one with `solvent task compile --out`: {error}"
            ) from None

    @property
    def programs(self) -> StepPrograms:
        """Return the checked training programs, and which of them each of the bundle's steps runs."""
        return check_steps(self.record.train)

    @property
    def program_root(self) -> bytes:
        """Return what a task's spec names as its program."""
        return hash_steps(self.record.train)

    @property
    def operations(self) -> int:
        """Count the scalar operations of all the bundle's steps."""
        return self.programs.count_operations(0, self.record.steps)

    @property
    def mean_step_operations(self) -> int:
        """Count the scalar operations of an average step."""
        return self.operations // self.record.steps

    def read(self, name: str) -> bytes:
        return (self.folder / name).read_bytes()

    @property
    def data(self) -> bytes:
        return self.read(DATA_FILE)

    @property
    def data_file(self) -> Path:
        """Return the path of the training samples. `data` loads them all into memory."""
        return self.folder / DATA_FILE

    def map_samples(self) -> Tensors:
        """Memory-map the training samples. Raises `ArtifactError`."""
        return map_samples(self.data_file, samples_layout(self.record.fields, self.record.samples))

    @cached_property
    def data_blob(self) -> bytes:
        """The root of the file of training samples."""
        with stage("hashing the data file"):
            return root_of_file(self.data_file)

    @property
    def scalars(self) -> bytes:
        return self.read(SCALARS_FILE)

    @cached_property
    def update_ends(self) -> Sequence[int]:
        """For each optimizer update, the number of steps that are done once it is applied."""
        return find_update_ends(self.record.scalar_names, self.scalars)

    @property
    def start_layout(self) -> Layout:
        """Return the layout of the uploaded weights, which the init program reads."""
        if not self.record.init:
            return {}
        start = check_bytes(self.record.init).start_state
        return {name: (kind.dtype, kind.shape) for name, _, kind in start}

    @property
    def start(self) -> Tensors:
        """Return the weights to upload, memory-mapped and read-only. Raises `ArtifactError`."""
        if not (layout := self.start_layout):
            return {}
        self.require_weights()
        stored = read_shared(self.folder / START_FILE)
        for plain, suffix in find_halves(layout_of(stored)).items() - find_halves(layout).items():
            array = stored.pop(join_name(plain, suffix))
            stored |= {plain: widen_halves(array, suffix)} if plain in layout else {}
            page_out(array)
        return require_layout(dict(sorted(stored.items())), layout)

    @property
    def start_task(self) -> bytes:
        """The id of the task whose final state is `start`; empty if the weights are the user's."""
        return b""

    @cached_property
    def has_weights(self) -> bool:
        """Whether the weights to upload are known. Those of a model on the meta device are not."""
        path = self.folder / START_FILE
        return not path.is_file() or bool(map_file(path)) or not self.start_layout

    def require_weights(self) -> None:
        """Raise `ArtifactError` if the model was built on the meta device."""
        if not self.has_weights:
            raise ArtifactError(
                "the model is on the meta device, which is enough for `solvent task estimate`, but training needs its "
                "weights: build it on the CPU"
            )

    @property
    def is_start_as_stored(self) -> bool:
        """Whether the start file holds the state with `start_root`, and not its weights in half precision."""
        path = self.folder / START_FILE
        return path.is_file() and {*map_file(path), *(entry.name for entry in list_shared(path))} >= set(
            self.start_layout
        )

    @cached_property
    def start_roots(self) -> dict[str, bytes]:
        """Return the root of each tensor to upload."""
        return hash_weights(self.start) if self.has_weights else dict.fromkeys(self.start_layout, bytes(32))

    @cached_property
    def start_root(self) -> bytes:
        """Return the state root of the weights to upload."""
        return state_tree((name, *kind, self.start_roots[name]) for name, kind in self.start_layout.items()).root

    @cached_property
    def halves(self) -> dict[str, str]:
        """The formats of the weights that stay in half precision, by their plain names in the state."""
        return find_halves(state_layout(self.programs.first))

    def with_halves(self, formats: Formats) -> Bundle:
        """Return the bundle in which those of these weights that are frozen stay in half precision, and no others."""
        if formats == self.halves:
            return self
        wide = widen_record(self.record) if self.halves else self.record
        frozen = find_untouched(check_steps(wide.train).first)
        record = narrow_record(wide, {name: suffix for name, suffix in formats.items() if name in frozen})
        return self if record == self.record else dataclasses.replace(self, record=record)

    def matching(self, state: Mapping[str, np.ndarray]) -> Bundle:
        """Return the bundle that keeps the same weights in half precision as a state does."""
        return self.with_halves(find_halves(layout_of(state)))

    @property
    def padded(self) -> Bundle:
        """Return the bundle whose training program computes padding."""
        return self._list_paddings()[0]

    @property
    def unpadded(self) -> Bundle:
        """Return the bundle whose training program skips padding, if one is proven; else this bundle."""
        return self._list_paddings()[-1]

    @property
    def as_traced(self) -> Bundle:
        """Return the bundle whose training program computes padding, and has its nodes in the traced order
        (`solvent.ml.capture.passes.early_loss`)."""
        return self._list_orders()[-1][0]

    @property
    def without_reports(self) -> Bundle:
        """Return the bundle whose training program outputs only the loss (`solvent.ml.capture.passes.reports`)."""
        if not list_reports(self.programs.first):
            return self
        padding = self._list_paddings().index(self)
        forms = (paddings[padding] for paddings in self._list_orders())
        return next((form for form in forms if not list_reports(form.programs.first)), self)

    @property
    def forms(self) -> list[Bundle]:
        """Return the bundles of the same training: padded or not, after each late pass. This is one of them."""
        return [form for paddings in self._list_orders() for form in paddings]

    def with_program(self, root: bytes) -> Bundle:
        """Return the one of the `forms` whose training program has this root; else this bundle."""
        for form in self.forms:
            if form.program_root == root or form.with_halves({}).program_root == root:
                return form
        return self

    def _list_paddings(self) -> list[Bundle]:
        """Return the forms with this bundle's order of nodes, the padded one first."""
        return next(paddings for paddings in self._list_orders() if self in paddings)

    def _list_orders(self) -> list[list[Bundle]]:
        """Return the forms after each of the compiler's last passes, the traced ones last."""
        paths = (self.folder / FORMS_FILE, self.folder / UNREPORTED_FORMS_FILE, self.folder / TRACED_FORMS_FILE)
        orders = [self._read_forms(path) for path in paths if path.is_file()]
        if not any(self in paddings for paddings in orders):  # there are no files, or they belong to another record
            return [[self]]
        return orders

    def _read_forms(self, path: Path) -> list[Bundle]:
        stored: ProgramForms = decode(path.read_bytes(), ProgramForms, 2 * MAX_RECORD_BYTES)
        programs = list(dict.fromkeys([stored.padded, stored.unpadded]))
        if self.halves:
            programs = [_narrow_steps(program, frozenset(self.halves.items())) for program in programs]
        records = [replace(self.record, train=program) for program in programs]
        return [self if record == self.record else dataclasses.replace(self, record=record) for record in records]

    @property
    def compared_steps(self) -> int:
        """Return the number of steps on which the program matched PyTorch; 0 if it was not compared."""
        return int(self._comparison().get("steps", 0))

    @property
    def compared_loop(self) -> str:
        """Return the trainer's call that the comparison ran, such as ``trainer.train()``; empty if it ran none."""
        return str(self._comparison().get("loop", ""))

    @property
    def summary(self) -> str:
        """Return what the training runs: its step, batches and updates. It is empty for a library's trainer."""
        return str(self._comparison().get("summary", ""))

    @property
    def comparison_note(self) -> str:
        """Return a note on how the comparison's PyTorch run differed from the user's code, if it did."""
        return str(self._comparison().get("note", ""))

    @property
    def difference(self) -> str:
        """Return how many updates are known to differ from PyTorch's, and why; empty if none is."""
        return str(self._comparison().get("difference", ""))

    @property
    def refusals(self) -> list[Difference]:
        """Return the differences from the user's own training that a training call refuses, unless it accepts them."""
        return [Difference(Kind(kind), text) for kind, text in self._comparison().get("refusals", ())]

    @property
    def shows_lengths(self) -> bool:
        """Whether the order of the step programs shows how long the sequences of each step are."""
        return bool(self._comparison().get("shows_lengths", False))

    @property
    def assumption(self) -> str:
        """Return what the user's own loop is assumed to do, such as "calls model.train()"; empty if nothing."""
        return str(self._comparison().get("assumption", ""))

    @property
    def unpadding_note(self) -> str:
        """Return a note on what this form of the program saves; empty if it computes the padding."""
        padded = self.padded
        if padded == self:
            return ""
        saving = 1 - self.operations / padded.operations
        return f"Padding is skipped except in attention. That saves {saving:.0%} of the computation."

    @property
    def padding(self) -> float:
        """Return the share of the samples' tokens, or of a recording's rows, that are padding."""
        return float(self._comparison().get("padding", 0))

    def _comparison(self) -> dict[str, Any]:
        path = self.folder / COMPARISON_FILE
        return dict(json.loads(path.read_bytes())) if path.is_file() else {}

    @property
    def data_note(self) -> str:
        """Return a note on the inferred target and its classes; empty if the user specified them."""
        path = self.folder / NOTE_FILE
        return path.read_text(encoding="utf-8") if path.is_file() else ""

    @property
    def model_format(self) -> ModelFormat:
        """Return how the model is saved. The file also has what the init program of a private task leaves out."""
        path = self.folder / FORMAT_FILE
        return (decode_format(path.read_text("ascii")) if path.is_file() else read_format(self.record.init)) or PLAIN

    @property
    def repository(self) -> str | None:
        """Return the hub repository of the base model; empty for a local folder, and None without a base model."""
        path = self.folder / REPOSITORY_FILE
        return path.read_text(encoding="utf-8") if path.is_file() else None

    @property
    def seed(self) -> int | None:
        """Return the seed that the task file has set, if any."""
        path = self.folder / SEED_FILE
        return int.from_bytes(path.read_bytes()[:SEED_BYTES]) if path.is_file() else None

    @property
    def hyperparameters(self) -> dict[str, str]:
        """Return the main hyperparameters by their titles, for the model card. Release 0.4.0 saved none."""
        path = self.folder / HYPERPARAMETERS_FILE
        return dict(json.loads(path.read_bytes())) if path.is_file() else {}

    @property
    def scalar_bounds(self) -> dict[str, tuple[float, float]]:
        """Return the bounds within which the task file draws its trained weights of one element, by state name."""
        path = self.folder / SCALAR_BOUNDS_FILE
        bounds = json.loads(path.read_bytes()) if path.is_file() else {}
        return {
            tensor.state: tuple(bounds[tensor.name]) for tensor in self.record.model_tensors if tensor.name in bounds
        }

    @property
    def environment(self) -> Environment | None:
        """Return where the task was compiled. Releases up to 0.6.0 saved none."""
        path = self.folder / ENVIRONMENT_FILE
        return Environment.parse(json.loads(path.read_bytes())) if path.is_file() else None

    @property
    def fresh_tensors(self) -> frozenset[str]:
        """Return the plain state names of the tensors that hold nothing learned, such as a new head's."""
        path = self.folder / FRESH_FILE
        return frozenset(json.loads(path.read_bytes()) if path.is_file() else ())

    def spec(self, terms: Terms) -> TaskSpec:
        """Build the task spec of a submission with these terms."""
        record = self.record
        scalars_root = tensor_root(self.scalars)
        order = choose_order(record.scalar_names, terms.order_seed)
        source = DataSource(record.data_root, record.samples, record.fields, order, record.batch_size)
        return TaskSpec(
            salt=terms.salt,
            program=self.program_root,
            init_program=check_bytes(record.init).root if record.init else b"",
            base=terms.base,
            start=terms.start,
            first_step=terms.first_step,
            seed=terms.seed,
            data=source,
            data_blob=self.data_blob,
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
        """Return the model's tensors under their ``state_dict`` names, including those that stayed local.

        Half-precision weights become float32, since NumPy has no bfloat16.
        """
        return dict(widen_tensor(name, array) for name, array in self.export_stored(state).items())

    def export_stored(self, state: Mapping[str, np.ndarray]) -> Tensors:
        """Return what `export` does, but with half-precision weights as a state has them, for `write_model`."""
        bundle = self.matching(state)
        suffixes = {join_name(name, suffix): suffix for name, suffix in bundle.halves.items()}
        tensors = bundle.record.model_tensors
        return self.complete(
            {join_name(tensor.name, suffixes.get(tensor.state, "")): state[tensor.state] for tensor in tensors}
        )

    @property
    def home(self) -> Tensors:
        """Return the tensors that stay local: the weights of ``FEATURES``, or the matrix of ``MAPPED``."""
        path = find_local_tensors(self.folder) if describe_local_layers(self.record.fields) else None
        return parse_tensors(path.read_bytes()) if path else {}

    def complete(self, trained: Mapping[str, np.ndarray]) -> Tensors:
        """Combine the ``trained`` weights with the local tensors into a model that reads plain samples.

        Raises `ArtifactError` if the local tensors are missing.
        """
        self.require_whole()
        home = self.home
        maps = {name.removeprefix(MAP): home.pop(name) for name in [*home] if name.startswith(MAP)}
        mapped = {name: trained[name].astype(np.float64) @ matrix for name, matrix in maps.items()}
        return home | dict(trained) | {name: weight.astype(np.float32) for name, weight in mapped.items()}

    @property
    def is_whole(self) -> bool:
        """Whether the local tensors, if any, are on this machine."""
        return not describe_local_layers(self.record.fields) or find_local_tensors(self.folder) is not None

    def require_whole(self) -> None:
        """Raise `ArtifactError` if the local tensors are missing."""
        if not self.is_whole:
            raise ArtifactError(self.describe_missing_secret())

    def describe_missing_secret(self) -> str:
        """Say which file a bundle that is not `is_whole` lacks, and how to get it."""
        secret = f"this model {describe_local_layers(self.record.fields)} in"
        path = find_referenced(self.folder)
        if path is None:
            return (
                f"{secret} {LOCAL_TENSORS_FILE}, which its folder lacks: copy that file into it from the machine that "
                "compiled it, and give the compiled folder, not its URL (to `task result`, with --bundle)"
            )
        return (
            f"{secret} {path.parent.name}/{path.name} in Solvent's data directory on the machine that compiled it: "
            f"copy that file to {path}"
        )

    def accuracy(self, state: Mapping[str, np.ndarray], threads: int = 1) -> float | None:
        """Return the fraction of test samples, or of their positions, that the model classifies correctly.

        Negative labels are ignored. Returns None without a test set, or if the targets are not classes.
        """
        if self.record.test_samples == 0:
            return None
        record = self.matching(state).record
        test, evaluation = self._test_fields(), check_bytes(record.evaluation)
        batch = {spec.name: test[spec.name] for spec in evaluation.program.inputs if spec.kind == "batch"}
        others = [test[field.name] for field in record.fields if field.name not in batch]
        if not others or not any(metric.name == "logits" for metric in evaluation.program.metrics):
            return None
        target = others[0]
        if target.dtype != np.int32 or not (target >= 0).any():
            return None
        right, known, first = 0, 0, 0
        for logits in predict(evaluation, state, record, batch, threads):
            wanted = target[first : first + len(logits)]
            first += len(logits)
            # PyTorch's losses want the classes of a sample's places in the second dimension; many models have them last
            second = logits.ndim > 2 and logits.shape[:-1] != wanted.shape
            predicted = logits.argmax(axis=1 if second else -1)
            if predicted.size != wanted.size or logits.size == wanted.size:  # one output tells no classes apart
                return None
            right += int((predicted.reshape(-1) == wanted.reshape(-1))[wanted.reshape(-1) >= 0].sum())
            known += int((wanted >= 0).sum())
        return right / known

    def held_out_loss(
        self, state: Mapping[str, np.ndarray], threads: int = 1, batches: int | None = None
    ) -> float | None:
        """Return the mean loss on the test set, or on ``batches`` of it, in training mode (with dropout).

        Only full batches count, and none whose loss is NaN for lack of labels. Fewer samples are repeated to fill one.
        They run the first program, which reads a whole batch. Returns None without a test set.
        """
        size, count = self.record.batch_size, self.record.test_samples
        if count == 0:
            return None
        record = self.matching(state).record
        test, train = self._test_fields(), check_steps(record.train).first
        executor, job = Executor(train, threads), standalone_job(train, record.scalar_names)
        scalars = np.frombuffer(self.scalars, "<f4", len(record.scalar_names))  # of the update, which is thrown away
        losses = []
        for rows in list_held_out_rows(count, size)[:batches]:
            batch = {name: array[rows] for name, array in test.items()}
            losses.append(executor.run_step(state, job, 0, batch, scalars).metrics["loss"])
        return float(np.mean([loss for loss in losses if not np.isnan(loss)] or losses, dtype=np.float64))

    def blank_state(self) -> Tensors:
        """Return a state of zeros, to test whether the model can be scored, which does not depend on its weights.

        Its frozen tensors are read-only, and share their memory.
        """
        program = self.programs.first
        frozen = find_untouched(program)
        zeros = np.zeros(max((kind.bytes for name, _, kind in program.state if name in frozen), default=0), np.uint8)
        zeros.flags.writeable = False
        state = {}
        for name, _, kind in program.state:
            dtype = DTYPES[kind.dtype]
            state[name] = np.ndarray(kind.shape, dtype, zeros) if name in frozen else np.zeros(kind.shape, dtype)
        return state

    def _test_fields(self) -> Tensors:
        record = self.record
        layout = samples_layout(record.fields, record.test_samples)
        return map_tensors(self.folder / TEST_FILE, layout)


def list_held_out_rows(count: int, size: int) -> list[np.ndarray]:
    """Return the batches in which the training program reads ``count`` test samples. An unpadded one needs these."""
    starts = range(0, max(1, count - size + 1), size) if count else ()
    return [np.arange(first, first + size) % count for first in starts]


def narrow_record(record: BundleRecord, formats: Formats) -> BundleRecord:
    """Return a float32 record whose programs keep these frozen weights in half precision."""
    if not formats:
        return record
    init = encode(narrow_init(check_bytes(record.init), formats)) if record.init else b""
    train = _narrow_steps(record.train, frozenset(formats.items()))
    evaluation = encode(narrow_program(check_bytes(record.evaluation), formats)) if record.evaluation else b""
    tensors = (
        ModelTensor(join_name(tensor.state, formats.get(tensor.state, "")), tensor.name)
        for tensor in record.model_tensors
    )
    return replace(record, train=train, init=init, evaluation=evaluation, model_tensors=tuple(tensors))


@lru_cache(maxsize=6)  # each choice among a bundle's forms needs all six
def _narrow_steps(train: bytes, formats: frozenset[tuple[str, str]]) -> bytes:
    return map_steps(train, lambda program: narrow_program(program, dict(formats)))


def widen_record(record: BundleRecord) -> BundleRecord:
    """Undo `narrow_record`."""
    train = map_steps(record.train, widen_program)
    init, evaluation = (program and map_steps(program, widen_program) for program in (record.init, record.evaluation))
    layout = state_layout(check_steps(record.train).first)
    tensors = (
        ModelTensor(split_name(tensor.state, *layout[tensor.state])[0], tensor.name) for tensor in record.model_tensors
    )
    return replace(record, train=train, init=init, evaluation=evaluation, model_tensors=tuple(tensors))


def hash_weights(weights: Mapping[str, np.ndarray]) -> dict[str, bytes]:
    """Compute the root of each tensor, as a stage that reports its progress."""
    roots = dict[str, bytes]()
    with stage("hashing the weights", len(weights), "tensors") as advance:
        for name, tensor in weights.items():
            roots |= hash_tensors({name: tensor})
            page_out(tensor)
            advance(len(roots))
    return roots


def save_data_note(folder: Path, note: str) -> None:
    """Save the data reader's note in a bundle."""
    write_atomically(folder / NOTE_FILE, note.encode())


def save_format(folder: Path, record: BundleRecord, model_format: ModelFormat | None) -> BundleRecord:
    """Save a model's format in a bundle, and return the record with the format in its init program."""
    if model_format is None:
        (folder / FORMAT_FILE).unlink(missing_ok=True)
        return record
    write_atomically(folder / FORMAT_FILE, model_format.encode().encode())
    return replace(record, init=with_format(record.init, model_format))


def save_forms(folder: Path, forms: ProgramForms, traced: ProgramForms, unreported: ProgramForms | None = None) -> None:
    """Save what `Bundle.with_program` chooses from, if there is a choice."""
    (folder / FORMS_FILE).unlink(missing_ok=True)
    (folder / TRACED_FORMS_FILE).unlink(missing_ok=True)
    (folder / UNREPORTED_FORMS_FILE).unlink(missing_ok=True)
    if unreported is not None and unreported not in (forms, traced):
        write_atomically(folder / UNREPORTED_FORMS_FILE, encode(unreported))
    if forms.padded != forms.unpadded or forms != traced:
        write_atomically(folder / FORMS_FILE, encode(forms))
    if forms != traced:
        write_atomically(folder / TRACED_FORMS_FILE, encode(traced))


def save_repository(folder: Path, repository: str | None) -> None:
    """Save what `Bundle.repository` returns."""
    (folder / REPOSITORY_FILE).unlink(missing_ok=True)
    if repository is not None:
        write_atomically(folder / REPOSITORY_FILE, repository.encode())


def save_seed(folder: Path, seed: int | None) -> None:
    """Save what `Bundle.seed` returns."""
    (folder / SEED_FILE).unlink(missing_ok=True)
    if seed is not None:
        write_atomically(folder / SEED_FILE, seed.to_bytes(SEED_BYTES))


def save_hyperparameters(folder: Path, hyperparameters: Mapping[str, str]) -> None:
    """Save what `Bundle.hyperparameters` returns."""
    write_atomically(folder / HYPERPARAMETERS_FILE, json.dumps(hyperparameters).encode())


def save_scalar_bounds(folder: Path, bounds: Mapping[str, tuple[float, float]]) -> None:
    """Save what `Bundle.scalar_bounds` returns. ``bounds`` has PyTorch's names."""
    (folder / SCALAR_BOUNDS_FILE).unlink(missing_ok=True)
    if bounds:
        write_atomically(folder / SCALAR_BOUNDS_FILE, json.dumps(bounds, sort_keys=True).encode())


def save_environment(folder: Path, environment: Environment) -> None:
    """Save what `Bundle.environment` returns."""
    write_atomically(folder / ENVIRONMENT_FILE, environment.encode())


def save_fresh_tensors(folder: Path, names: Sequence[str]) -> None:
    """Save what `Bundle.fresh_tensors` returns."""
    (folder / FRESH_FILE).unlink(missing_ok=True)
    if names:
        write_atomically(folder / FRESH_FILE, json.dumps(names).encode())


def describe_local_layers(fields: Iterable[Field]) -> str:
    """Describe what a model lacks without its local tensors; empty if it has none."""
    return next((LOCAL_LAYERS[field.name] for field in fields if field.name in LOCAL_LAYERS), "")


def require_no_local_layers(fields: Iterable[Field]) -> None:
    """Raise `ArtifactError` if a model needs local tensors to be complete."""
    if missing := describe_local_layers(fields):
        raise ArtifactError(
            f"this model {missing} in {LOCAL_TENSORS_FILE} in the compiled task's folder, or in Solvent's "
            f"{local_tensors_folder().name} directory, on the machine that compiled it: run the command there, and "
            "pass the compiled folder with --bundle"
        )


def save_local_tensors(folder: Path, weights: Mapping[str, np.ndarray]) -> None:
    """Save the local tensors in a bundle, readable only by its owner. The local part may have no weights."""
    write_atomically(folder / LOCAL_TENSORS_FILE, encode_tensors(weights), PRIVATE)


def save_comparison(folder: Path, comparison: ComparisonRecord) -> None:
    """Save the result of the comparison with PyTorch."""
    write_atomically(folder / COMPARISON_FILE, json.dumps(dataclasses.asdict(comparison)).encode())


def save_bundle(
    folder: Path,
    record: BundleRecord,
    data: Mapping[str, np.ndarray],
    test: Mapping[str, np.ndarray],
    scalars: bytes,
    start: Mapping[str, np.ndarray] | None = None,
) -> None:
    """Write a bundle. The record is written last, so a folder that has one is complete."""
    write_all_samples(folder / DATA_FILE, dict(data))
    write_tensors(folder / TEST_FILE, test)
    write_atomically(folder / SCALARS_FILE, scalars)
    write_tensors(folder / START_FILE, start or {})
    write_atomically(folder / RECORD_FILE, encode(record))


def predict(
    evaluation: CheckedProgram,
    state: Mapping[str, np.ndarray],
    record: BundleRecord,
    inputs: Mapping[str, np.ndarray],
    threads: int,
) -> Iterator[np.ndarray]:
    """Compute the model's outputs in batches with the exact kernels. ``inputs`` has the samples by field."""
    size = record.evaluation_batch
    job = standalone_job(evaluation)
    executor = Executor(evaluation, threads)
    samples = len(next(iter(inputs.values())))
    for first in range(0, samples, size):
        rows = min(size, samples - first)
        batch = {name: np.zeros((size, *field.shape[1:]), field.dtype) for name, field in inputs.items()}
        for name, field in inputs.items():
            batch[name][:rows] = field[first : first + rows]
        yield executor.run_step(state, job, 0, batch, ()).metrics["logits"][:rows]
