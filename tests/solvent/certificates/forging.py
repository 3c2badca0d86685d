"""A publisher that runs its own chain: it signs any value in any field of a record, and rewrites the folder to suit.

The fields are found by walking the records, so a new field or a new entry of `TASK_MAPS` is forged too.
"""

from __future__ import annotations

import json
import shutil
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace as replace_fields
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import asdict

from solvent.certificates import scores
from solvent.certificates.evidence import Evidence
from solvent.certificates.plans import decode_plan, encodes_plan, hash_entry
from solvent.certificates.records import TASK_MAPS, list_bases, verify_evidence
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, build_claims, split_statement
from solvent.certificates.verifying import verify_unanchored
from solvent.certificates.weights import LENGTH_BYTES, MAPPED_FIELD, METADATA, STATE_KEY, Leaf
from solvent.ml.certificates.start_tensors import HashedState
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import Inputs, StepRunner, replay
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.tensor_files import map_file, write_model
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.commitments import state_tree
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.proofs.settlements import SETTLEMENT_HASHES, SETTLEMENTS, hash_record
from solvent.runtime.pallets.tasks.programs import check_steps
from solvent.runtime.pallets.tasks.spec import first_segment, segment_count, segment_job
from solvent.runtime.vm.job import Field
from tests.solvent.certificates.chains import rewrite_digests, sign_entries

NO_LIE = "no lie"
WEIGHTS_LIES = ("planted weights", "planted weights and checkpoint")
"""Other weights with their root as the task's final one, and in the second also as its last checkpoint."""
RESULTS_LIE = "planted results"
"""Better results in the first score, with the final root and the checkpoints that they give."""
OTHER_HASH = bytes(range(32))
OTHER_TEXTS = {tasks.EXACT: tasks.TOLERANT, tasks.TOLERANT: tasks.EXACT}
INPUT_NAMES = (
    input_files.name_samples,
    input_files.name_scalars,
    input_files.name_start_leaves,
    input_files.name_start_tensors,
)

Steps = tuple[str | int, ...]
"""The way from a task's records to a field: a map's name, then fields' names and indices."""
Records = dict[str, Any]
"""A task's entries by the name of their map; None for an absent one."""


class Forgery(NamedTuple):
    """A false ``value`` in a statement, for the ``task`` at that position of its lineage. The certified one is 0."""

    statement: str
    task: int
    field: Steps
    value: Any

    @property
    def name(self) -> str:
        return ".".join(map(str, self.field))

    def __str__(self) -> str:
        value = self.value.hex() if isinstance(self.value, bytes) else repr(self.value)
        return f"{self.statement}, task {self.task}: {self.name} = {value[:40]}"


def _vary(value: Any, roots: list[bytes]) -> list[Any]:
    """Return other values of a field's type. ``roots`` are hashes that mean something to the reader."""
    match value:
        case bool():
            others: list[Any] = [not value]
        case int():
            others = [0, max(value - 1, 0), value + 1]
        case bytes():
            others = [b"", OTHER_HASH, *roots]
        case str():
            others = [OTHER_TEXTS.get(value, "other")]
        case tuple():
            others = [(), value[1:], value[:-1], value + value[-1:], value[::-1]]
        case _:
            others = []
    return [other for other in dict.fromkeys(others) if other != value]


def _walk(value: Any, field: Steps) -> Iterator[tuple[Steps, Any]]:
    """Yield a value and all its fields. Of a tuple, those are the first item, the second and the last."""
    yield field, value
    if isinstance(value, Record):
        for name in value.__struct_fields__:
            yield from _walk(getattr(value, name), (*field, name))
    elif isinstance(value, tuple):
        for index in sorted({0, 1, len(value) - 1} & set(range(len(value)))):
            yield from _walk(value[index], (*field, index))


def _assign(holder: Any, field: Steps, value: Any) -> Any:
    if not field:
        return value
    step, rest = field[0], field[1:]
    if isinstance(holder, dict):
        return holder | {step: _assign(holder[step], rest, value)}
    if isinstance(step, int):
        return (*holder[:step], _assign(holder[step], rest, value), *holder[step + 1 :])
    return type(holder)(**_assign(asdict(holder), field, value))


def _rename(value: Any, old: bytes, new: bytes) -> Any:
    if isinstance(value, Record):
        return type(value)(**{name: _rename(item, old, new) for name, item in asdict(value).items()})
    if isinstance(value, tuple):
        return tuple(_rename(item, old, new) for item in value)
    return new if value == old else value


class Statement:
    """The records in one statement of a folder. Mutable.

    :ivar ids: The tasks' ids, the certified one first and its ancestors after it.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.evidence: Evidence = split_statement(path.read_bytes())[1]
        assert not self.evidence.archived, "the chain has pruned a task"
        self._values = {key: value for group in self.evidence.entries for key, value in group.values}
        self.ids = list(verify_evidence(self.evidence).lineage)
        self.records = [self._take(task_id) for task_id in self.ids]
        self._true_specs = dict(zip(self.ids, self.specs, strict=True))

    @property
    def specs(self) -> list[tasks.TaskSpec | None]:
        return [records["tasks"] and records["tasks"].spec for records in self.records]

    def _take(self, task_id: bytes) -> Records:
        encoded = {stored: self._values.pop(stored.key(task_id), b"") for stored in TASK_MAPS}
        return {stored.name: stored.decode_value(data) if data else None for stored, data in encoded.items()}

    def list_fields(self) -> Iterator[tuple[int, Steps, Any]]:
        """Yield each field of each task, with other values for it. None removes a whole entry."""
        for index, records in enumerate(self.records):
            task = records["tasks"]
            roots = [task.final_root, task.spec.start, self.ids[index]]
            for name, record in records.items():
                if record is not None:
                    yield index, (name,), None
                for field, value in _walk(record, (name,)):
                    yield from ((index, field, other) for other in _vary(value, roots))

    def assign(self, task: int, field: Steps, value: Any) -> None:
        self.records[task] = _assign(self.records[task], field, value)

    def sign(self, forgery: Forgery | None = None) -> None:
        """Sign a block with these records, and with the ids and hashes that follow from them."""
        if forgery:
            self.assign(*forgery[1:])
        for index in reversed(range(len(self.ids))):
            self._update_id(index)
            self._update_hashes(index)
        if forgery and forgery.field[0] != "tasks":  # the field may be one of those ids and hashes
            self.assign(*forgery[1:])
        values = dict(self._values)
        for task_id, records in zip(self.ids, self.records, strict=True):
            for stored in TASK_MAPS:
                values[stored.key(task_id)] = b"" if records[stored.name] is None else encode(records[stored.name])
        self.evidence = replace(sign_entries(self.evidence, values), task=self.ids[0])
        self._drop_unnamed_programs()

    def _update_id(self, index: int) -> None:
        if (spec := self.specs[index]) is None:
            return
        old, new = self.ids[index], tasks.compute_task_id(spec)
        if old == new or spec.base == old:  # no hash can contain itself
            return
        self.ids[index] = new
        self.records = [{name: _rename(record, old, new) for name, record in own.items()} for own in self.records]
        folder = next(parent for parent in self.path.parents if (parent / CERTIFICATE_FILE).exists())
        names = [(name(self._true_specs[old]), name(spec)) for name in INPUT_NAMES]
        for source, target in (*names, (input_files.name_environment(old), input_files.name_environment(new))):
            if (folder / source).exists() and not (folder / target).exists():
                shutil.copyfile(folder / source, folder / target)

    def _update_hashes(self, index: int) -> None:
        records = self.records[index]
        if records[SETTLEMENTS.name] and records[proofs.PROOFS.name]:
            self.assign(index, (SETTLEMENTS.name, "proof"), hash_record(records[proofs.PROOFS.name]))
        if records[SETTLEMENTS.name] and records[SETTLEMENT_HASHES.name]:
            settlement = self.records[index][SETTLEMENTS.name]
            self.assign(index, (SETTLEMENT_HASHES.name, "record"), hash_record(settlement))

    def _drop_unnamed_programs(self) -> None:
        with suppress(SolventError):
            lineage = verify_evidence(replace(self.evidence, programs=())).lineage.values()
            named = {root for task in lineage for root in (task.spec.program, task.spec.init_program)}
            plans = [entry for entry in self.evidence.programs if encodes_plan(entry) and hash_entry(entry) in named]
            named |= {root for plan in plans for root in decode_plan(plan).programs}
            kept = tuple(entry for entry in self.evidence.programs if hash_entry(entry) in named)
            self.evidence = replace(self.evidence, programs=kept)

    def write(self) -> None:
        """Write the evidence, and the plain claims too if the reader's code can derive them."""
        document = json.loads(self.path.read_bytes())
        document["predicate"]["evidence"] = b64encode(encode(self.evidence)).decode()
        with suppress(SolventError):
            document["predicate"] |= build_claims(verify_evidence(self.evidence))
        self.path.write_text(json.dumps(document))


class Publisher:
    """Forges an honest folder in place, once. Mutable.

    :ivar statements: The certificate and the scores, by their paths in the honest folder.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        verified = verify_unanchored(folder)
        self._weights = verified.weights
        self._scores = {score.path: score for score in verified.scores}
        self.statements = {path: Statement(folder / path) for path in (CERTIFICATE_FILE, *self._scores)}
        self._file = folder / self._weights.model_format.weights_file
        self._tensors = {name: np.array(tensor) for name, tensor in map_file(self._file).items()}
        content = self._file.read_bytes()
        header = content[LENGTH_BYTES : LENGTH_BYTES + int.from_bytes(content[:LENGTH_BYTES], "little")]
        self._metadata = json.loads(header)[METADATA]
        listed = json.loads(self._metadata[STATE_KEY]).items()
        self._state = {name: Leaf(dtype, tuple(shape), bytes.fromhex(root)) for name, (dtype, shape, root) in listed}

    @property
    def certificate(self) -> Statement:
        return self.statements[CERTIFICATE_FILE]

    def declare_conversion(self) -> None:
        """Give the training a field of samples that excuses one uncertified tensor, and change that tensor."""
        spec = self.certificate.specs[0]
        samples = {name: np.array(rows) for name, rows in input_files.read_samples(self.folder, spec).items()}
        samples[MAPPED_FIELD] = np.zeros((spec.data.sample_count, 1), "f4")
        fields = (*spec.data.fields, Field(MAPPED_FIELD, "f32", (1,)))
        data = replace(spec.data, fields=fields, root=data_root_of(samples, fields))
        input_files.write_samples(self.folder, spec, samples)
        self.certificate.assign(0, ("tasks", "spec", "data"), data)
        self._tensors[min(self._tensors)] += 1

    def list_forgeries(self) -> list[Forgery]:
        """Return other values for each field of each record. Call it after `plant`, whose roots are among them."""
        return [
            Forgery(path, *field) for path, statement in self.statements.items() for field in statement.list_fields()
        ]

    def plant(self, lie: str) -> None:
        """Make the weights or a score untrue, and give the records the roots that this needs."""
        if lie in WEIGHTS_LIES:
            name, source = min(self._weights.certified.items())
            self._tensors[name] += 1
            self._state[source] = HashedState({source: self._tensors[name]}).leaves[source]
            root = state_tree((name, *self._state[name]) for name in sorted(self._state)).root
            self.certificate.assign(0, ("tasks", "final_root"), root)
            if lie != WEIGHTS_LIES[0]:
                last = segment_count(self.certificate.specs[0]) - 1
                self.certificate.assign(0, ("proofs", "checkpoints", last), root)
        elif lie == RESULTS_LIE:
            path, score = next(iter(self._scores.items()))
            labels, losses, _ = np.frombuffer(score.results, "<f4").reshape(3, -1)
            self._scores[path] = replace_fields(score, results=np.stack([labels, losses / 2, labels]).tobytes())
        for path in self._scores:
            self._settle_score(path)

    @property
    def _model(self) -> dict[str, Leaf]:
        return {name: leaf for name, leaf in self._state.items() if name.startswith("model.")}

    def _settle_score(self, path: str) -> None:
        score, statement = self._scores[path], self.statements[path]
        spec = score.task.spec
        states = scores._States(self._model, score.tables, score.rows, 1)
        rows = (segment * spec.checkpoint_interval * spec.data.batch_size for segment in range(segment_count(spec)))
        roots = tuple(states.compute_root(min(done, score.rows)) for done in rows)
        statement.assign(0, ("proofs", "checkpoints"), roots)
        statement.assign(0, ("tasks", "final_root"), roots[-1])

    def publish(self, forgery: Forgery | None = None) -> None:
        """Sign the records, and write the folder's files and digests to suit them."""
        for path, statement in self.statements.items():
            statement.sign(forgery if forgery and forgery.statement == path else None)
            statement.write()
        for path in self._scores:
            self._write_score(path)
        task = self.certificate.records[0]["tasks"]
        listed = {name: [leaf.dtype, leaf.shape, leaf.root.hex()] for name, leaf in self._state.items()}
        metadata = self._metadata | {
            STATE_KEY: json.dumps(listed),
            "solvent.task": f"0x{self.certificate.ids[0].hex()}",
        }
        metadata["solvent.root"] = f"0x{task.final_root.hex()}" if task else ""
        write_model(self._file, self._tensors, metadata)
        (self.folder / CARD_FILE).unlink(missing_ok=True)  # it has the true scores
        rewrite_digests(self.folder)

    def _write_score(self, path: str) -> None:
        statement, score = self.statements[path], self._scores[path]
        text = statement.path.read_bytes()
        with suppress(SolventError, ArithmeticError):  # no metrics follow from a task without rows
            root = scores.compute_weights_root(self._model)
            forged = replace_fields(score, certified=verify_evidence(statement.evidence), weights_root=root)
            text = scores.encode_score(forged, statement.evidence)
        statement.path.unlink()
        (self.folder / scores.name_results(path)).unlink()
        renamed = scores.name_statement(statement.ids[0])
        (self.folder / renamed).write_bytes(text)
        (self.folder / scores.name_results(renamed)).write_bytes(score.results)

    def is_training_true(self, inputs: Mapping[bytes, Inputs], starts: list[Tensors]) -> bool:
        """Return whether the signed specs, run one after the other, end in the state that the weights file lists.

        It reads no checkpoint and no final root, and shares only the executor with `solvent verify`.

        :param inputs: The true samples and scalars, by the root of the scalars and that of the samples, joined.
        :param starts: The states that were uploaded.
        """
        certified = verify_evidence(self.certificate.evidence)

        def train(task_id: bytes) -> Tensors:
            task = certified.lineage[task_id]
            spec = task.spec
            ends = [train(base) for base, _ in list_bases(spec, task.origins)]
            merged = {f"{number}/{name}": end[name] for number, end in enumerate(ends) for name in end}
            state = {compute_state_root(start): start for start in ([*ends, merged] if ends else starts)}[spec.start]
            for segment in range(first_segment(spec), segment_count(spec)):
                job = segment_job(spec, [b""] * segment, segment)
                program = check_steps((segment and certified.pack_steps(spec)) or certified.programs[job.program])
                state = replay(StepRunner(program, job, inputs[spec.scalars_root + spec.data.root]), job, state)
            return state

        try:
            return HashedState(train(certified.last.id)).leaves == self._state
        except (SolventError, LookupError):
            return False
