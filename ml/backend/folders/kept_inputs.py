"""Finding a settled task's inputs in the bundles on the submitter's machine. Each is checked against its root."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from solvent.certificates.weights import Leaf
from solvent.formats.half_precision import split_name
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.progress import stage
from solvent.ml.training.bundle import START_FILE, Bundle, hash_weights
from solvent.ml.training.checkpoints.partial_checkpoints import split_listing
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.datasets.selection import read_selection
from solvent.ml.training.tensor_files import map_file
from solvent.ml.training.tensors import ArtifactError, Tensors, require_layout, samples_layout
from solvent.ml.training.weights.mapped_blobs import map_blob
from solvent.ml.training.weights.weight_cache import cache_folder
from solvent.runtime.commitments import state_tree, tensor_root
from solvent.runtime.pallets.tasks import TaskSpec


class KeptStart(NamedTuple):
    """The leaves of a task's start, and the bundle that has it."""

    bundle: Bundle
    leaves: dict[str, Leaf]

    def list_fresh(self) -> set[str]:
        """Return the tensors that hold nothing learned."""
        names = self.bundle.fresh_tensors
        return {name for name, leaf in self.leaves.items() if split_name(name, leaf.dtype, leaf.shape)[0] in names}

    def read(self, names: Collection[str]) -> Tensors:
        """Memory-map those of these tensors that the cache of weights still has."""
        tensors: Tensors = {}
        with suppress(ArtifactError, OSError):
            if self.bundle.is_start_as_stored:
                tensors, listed = split_listing(map_file(self.bundle.folder / START_FILE))
                for entry in listed:
                    if entry.name in names:
                        with suppress(ArtifactError, OSError):
                            tensors[entry.name] = map_blob(cache_folder() / entry.root.hex(), entry)
            else:
                tensors = self.bundle.start
        return {name: tensors[name] for name in names if name in tensors}


def list_bundles(task_id: bytes, given: Bundle | None) -> list[Bundle]:
    """Return the bundles that may have a task's inputs: the one that was submitted, and the one that the user gave."""
    return [bundle for bundle in (kept_bundle(task_id), given) if bundle is not None]


def find_samples(bundles: Iterable[Bundle], spec: TaskSpec) -> Tensors | None:
    """Return a task's samples; None if they are gone."""
    data = spec.data
    layout = samples_layout(data.fields, data.sample_count)
    for bundle in bundles:
        with suppress(ArtifactError, OSError):
            samples = bundle.map_samples() if bundle.data_file.exists() else read_selection(bundle.folder)
            with stage("hashing the samples", data.sample_count, "samples") as advance:
                if data_root_of(require_layout(samples, layout), data.fields, advance) == data.root:
                    return samples
    return None


def find_scalars(bundles: Iterable[Bundle], spec: TaskSpec) -> bytes | None:
    """Return a task's table of step scalars; None if it is gone."""
    for bundle in bundles:
        with suppress(OSError):
            if tensor_root(table := bundle.scalars) == spec.scalars_root:
                return table
    return None


def find_start(bundles: Iterable[Bundle], spec: TaskSpec) -> KeptStart | None:
    """Return the start of a task that uploaded its weights; None if even their roots are gone."""
    for bundle in _list_precisions(bundles):
        with suppress(ArtifactError, OSError):
            leaves = _read_leaves(bundle)
            if state_tree((name, *leaves[name]) for name in sorted(leaves)).root == spec.start:
                return KeptStart(bundle, leaves)
    return None


def _list_precisions(bundles: Iterable[Bundle]) -> Iterator[Bundle]:
    """A task may have uploaded in float32 what its bundle keeps in half precision."""
    for bundle in bundles:
        yield bundle
        if bundle.halves:
            yield bundle.with_halves({})


def _read_leaves(bundle: Bundle) -> dict[str, Leaf]:
    if bundle.is_start_as_stored:  # the file has the roots of its cached tensors, also once those are pruned
        own, listed = split_listing(map_file(bundle.folder / START_FILE))
        roots = hash_weights(own) | {entry.name: entry.root for entry in listed}
    else:
        roots = bundle.start_roots
    return {name: Leaf(*kind, roots[name]) for name, kind in bundle.start_layout.items()}
