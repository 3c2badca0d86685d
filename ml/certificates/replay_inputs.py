"""The samples and step scalars of a replay, from the folder or from the reader. Each is checked against its root.

A file of the folder that has another root refutes the folder. One of the reader is only passed over.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np

from solvent.certificates import NotChecked, Verified
from solvent.certificates.evidence import show_hash
from solvent.certificates.folder import OR_LINKED
from solvent.certificates.records import SettledTask
from solvent.ml.certificates.reader_inputs import TaskOutcome
from solvent.ml.certificates.segments import CannotReplay
from solvent.ml.progress import stage
from solvent.ml.training.bundle import SCALARS_FILE, Bundle
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.datasets.repeated_rows import map_samples
from solvent.ml.training.replay import Inputs
from solvent.ml.training.saved_models.input_files import name_samples, read_samples, read_scalars
from solvent.ml.training.tensors import ArtifactError, Tensors, samples_layout
from solvent.runtime.commitments import tensor_bytes, tensor_root
from solvent.runtime.vm.job import DataSource


class InputFinder:
    """Finds the inputs of a folder's tasks, and hashes each file once. ``data`` is that of ``--data``. Mutable."""

    def __init__(self, verified: Verified, data: Path | None, outcome: TaskOutcome) -> None:
        self._verified = verified
        self._data = data
        self._outcome = outcome
        self._samples: dict[tuple[object, ...], Tensors | None] = {}

    def find(self, task: SettledTask) -> Inputs:
        """Return a task's inputs.

        :raises InvalidCertificate: A file of the folder contradicts its certificate.
        :raises CannotReplay: Nobody has them.
        """
        return Inputs(self._find_samples(task), self.find_scalars(task))

    def is_data_of(self, task: SettledTask) -> bool:
        """Return whether ``--data`` has a task's samples."""
        return self._data is not None and self._read_own(self._data, task.spec.data) is not None

    def _get_bundle(self, task: SettledTask) -> Bundle | None:
        return self._outcome.shards.get(task.id, self._outcome.training)

    def _find_samples(self, task: SettledTask) -> Tensors:
        bundle = self._get_bundle(task)
        spec = task.spec
        advice = "It is private, so" if task.is_private else "Its publisher can add them with --include-data. Otherwise"
        cause = (
            f"the folder lacks the rows of task {show_hash(task.id[:8])}{OR_LINKED}. {advice} pass a --task or --data "
            "that gives them"
        )
        key = _identify(name_samples(spec), spec.data)
        if key not in self._samples:
            try:
                self._samples[key] = read_samples(self._verified.folder, spec)
            except NotChecked as error:
                cause = str(error)
        samples = self._samples.get(key)
        for path in (self._data, bundle.data_file if bundle else None):
            if samples is None and path is not None:
                samples = self._read_own(path, spec.data)
        if samples is None:
            raise CannotReplay(cause)
        return samples

    def _read_own(self, path: Path, data: DataSource) -> Tensors | None:
        key = _identify(path, data)
        if key not in self._samples:
            self._samples[key] = None
            layout = samples_layout(data.fields, data.sample_count)
            with (
                suppress(ArtifactError, OSError),
                stage("hashing the samples", data.sample_count, "samples") as advance,
            ):
                samples = map_samples(path, layout)
                if data_root_of(samples, data.fields, advance) == data.root:
                    self._samples[key] = samples
        return self._samples[key]

    def find_scalars(self, task: SettledTask) -> np.ndarray:
        """Return a task's table of step scalars. Raises as `find`."""
        spec = task.spec
        shape = (spec.scalar_rows, len(spec.scalar_names))
        size = tensor_bytes("f32", shape)
        for table in self._list_tables(task, self._get_bundle(task), size):
            if table is not None and len(table) == size and tensor_root(table) == spec.scalars_root:
                return np.frombuffer(table, "<f4").reshape(shape)
        raise CannotReplay(
            f"the folder lacks the learning rates (scalars.bin){OR_LINKED}: download its *.bin files, pass the file "
            "that has them as --task, or put the compiled task's scalars.bin beside --data"
        )

    def _list_tables(self, task: SettledTask, bundle: Bundle | None, size: int) -> Iterator[bytes | None]:
        with suppress(NotChecked):
            yield read_scalars(self._verified.folder, task.spec)
        yield self._verified.scalars
        if bundle is not None:
            yield bundle.scalars
        if self._data is not None:
            beside_data = self._data.parent / SCALARS_FILE
            if beside_data.is_file() and beside_data.stat().st_size == size:
                yield beside_data.read_bytes()


def _identify(file: Path | str, data: DataSource) -> tuple[object, ...]:
    """Return all that decides whether a file has a task's samples."""
    return file, data.root, data.fields, data.sample_count
