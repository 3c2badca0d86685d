"""Adding to a certified folder what a replay needs (`solvent.ml.training.saved_models.input_files`).

A task on one's own chain is public without leaving the machine, so that is no consent to publish its inputs. Without
``include_data``, a folder gets no rows, and of the start only what holds nothing learned. The consent of a call covers
the tasks whose certificates it writes, and a call without it takes back what an earlier one added for those.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from solvent.certificates.evidence import InvalidCertificate, count
from solvent.certificates.findings import show_some
from solvent.certificates.records import Certified, SettledTask, verify_evidence
from solvent.certificates.scores import name_statement, read_statement
from solvent.certificates.standings import resumes_origin
from solvent.certificates.weights import Leaf, find_certified_format, name_model
from solvent.machine.sizes import format_size, measure_size
from solvent.ml.backend.folders.kept_inputs import KeptStart, find_samples, find_scalars, find_start, list_bundles
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.progress import stage
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.saved_models import input_files
from solvent.ml.training.saved_models.evaluations import read_certified, read_leaves
from solvent.ml.training.saved_models.folder_update import back_up, staging_in, validate_target
from solvent.ml.training.tensors import ArtifactError, Tensors
from solvent.ml.training.weights.base_files import TensorIdentity
from solvent.ml.training.weights.hub_cache import list_snapshots, search_snapshot
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.text.terminal import print_line

CONSENT = "include_data=True or --include-data"
Warn = Callable[[str], None]
Bundles = Mapping[bytes, Bundle]
"""The bundles that a caller has, by task. That of the last task may have the inputs of others too."""


def add_training_inputs(folder: Path, state: Tensors, bundles: Bundles, include_data: bool, warn: Warn) -> None:
    """Add the inputs of a folder's task, which ended in ``state``, and of its ancestors. Raises `SolventError`."""
    with _updating(folder, state, include_data, warn) as update:
        certified = update.certified
        # The ancestors of a private task would tell what it was made of.
        for task in [certified.last] if certified.last.is_private else certified.lineage.values():
            update.add(task, bundles.get(task.id) or bundles.get(certified.last.id))


def add_score_inputs(
    folder: Path, task_id: bytes, state: Tensors, include_data: bool, warn: Warn, local_bundle: Bundle | None = None
) -> None:
    """Add the inputs of one of a folder's evaluations, which ended in ``state``. Raises `SolventError`.

    :param local_bundle: its bundle, if it ran without a chain.
    """
    path = name_statement(task_id, is_local=local_bundle is not None)
    with _updating(folder, state, include_data, warn) as update:
        update.add(verify_evidence(read_statement(folder, path).evidence).last, local_bundle)


@contextmanager
def _updating(folder: Path, state: Tensors, include_data: bool, warn: Warn) -> Iterator[_Update]:
    try:
        with stage("writing the inputs"), staging_in(folder) as staging:
            update = _Update(folder, staging, read_certified(folder), state, include_data)
            yield update
            backup = update.apply()
        update.report(backup, warn)
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None


@dataclass
class _Update:
    """One call's changes to a folder's inputs. Mutable. The sets hold paths in the folder."""

    folder: Path
    staging: Path
    certified: Certified
    state: Tensors
    include_data: bool
    rows: set[str] = field(default_factory=set)
    starts: set[str] = field(default_factory=set)
    damaged: set[str] = field(default_factory=set)
    withdrawn: set[str] = field(default_factory=set)
    """The files that hold more than this call may publish."""
    irreplaceable: set[str] = field(default_factory=set)
    """Those of them that this machine could not write again."""
    gone: dict[str, str] = field(default_factory=dict)
    """What could not be found, by the file that should hold it."""
    private_tasks: int = 0

    def add(self, task: SettledTask, given: Bundle | None) -> None:
        """Stage a task's inputs. They are in the bundle that this machine submitted, or in the ``given`` one."""
        if not task.origins or task.id == self.certified.last.id:
            # No root tells whether another bundle was compiled in the same way.
            self._add_environment(task, given if task.is_local else kept_bundle(task.id))
        if task.is_private:
            self.private_tasks += 1
            return
        bundles = list_bundles(task.id, given)
        is_in_lineage = task.id in self.certified.lineage  # any other task evaluates the folder's weights
        is_first = is_in_lineage and not task.spec.base and not task.origins
        if is_in_lineage and resumes_origin(self.certified, task):
            return  # a later part of a recording, of which the first part has all the inputs
        self._add_scalars(task.spec, bundles)
        self._add_samples(task.spec, bundles)
        if is_first and task.spec.start != EMPTY_STATE_ROOT:
            self._add_start(task.spec, bundles)

    def _add_environment(self, task: SettledTask, submitted: Bundle | None) -> None:
        if submitted is not None and submitted.environment is not None:
            input_files.write_environment(self.staging, task.id, submitted.environment)

    def _add_scalars(self, spec: TaskSpec, bundles: list[Bundle]) -> None:
        path = input_files.name_scalars(spec)
        if self.certified.withholds_programs and spec == self.certified.last.spec:
            if (self.folder / path).is_file():
                self._withdraw(path, is_kept=True)
            return
        with self._noting_damage(path):
            if input_files.read_scalars(self.folder, spec) is not None:
                return
        table = find_scalars(bundles, spec)
        if table is not None:
            input_files.write_scalars(self.staging, spec, table)
        elif self.include_data:
            self.gone[path] = "learning rates"

    def _add_samples(self, spec: TaskSpec, bundles: list[Bundle]) -> None:
        path = input_files.locate_samples(self.folder, spec)
        if input_files.has_samples(self.staging, spec) or path in self.rows or path in self.withdrawn:
            return
        if not self.include_data:
            if (self.folder / path).is_file():
                self._withdraw(path, is_kept=find_samples(bundles, spec) is not None)
            return
        with self._noting_damage(path):
            if input_files.read_samples(self.folder, spec) is not None:
                self.rows.add(path)
                return
        samples = find_samples(bundles, spec)
        if samples is None:
            self.gone[path] = "rows"
            return
        self.rows.add(input_files.write_samples(self.staging, spec, samples))
        self.gone.pop(path, None)  # another task with these rows may have lost them

    def _add_start(self, spec: TaskSpec, bundles: list[Bundle]) -> None:
        path = input_files.name_start_tensors(spec)
        if (self.staging / input_files.name_start_leaves(spec)).exists():  # all shards have the same
            return
        self.starts.add(path)
        kept = find_start(bundles, spec)
        if kept is None:
            self._leave_start(spec)
            return
        earlier: Tensors = {}
        with self._noting_damage(path):
            earlier = input_files.read_start_tensors(self.folder, spec, kept.leaves)
        final = read_leaves(self.folder)
        frozen = {name for name, leaf in kept.leaves.items() if final.get(name) == leaf and name in self.state}
        wanted = self._choose_tensors(kept, frozen)
        unwanted = earlier.keys() - wanted
        available = kept.read((wanted | unwanted) - frozen) | {name: self.state[name] for name in frozen}
        if unwanted and not self.include_data:
            self._withdraw(path, is_kept=unwanted <= available.keys())
        tensors = {name: tensor for name, tensor in (earlier | available).items() if name in wanted}
        input_files.write_start(self.staging, spec, kept.leaves, tensors)
        if lacking := sorted(wanted - tensors.keys()):
            self.gone[path] = f"first weights of {show_some(lacking)}"

    def _leave_start(self, spec: TaskSpec) -> None:
        """Without its bundle, nothing tells which of the start's tensors in the folder are fresh."""
        path = input_files.name_start_tensors(spec)
        if not self.include_data and (self.folder / path).is_file():
            self._withdraw(path, is_kept=False)
        elif not (self.folder / input_files.name_start_leaves(spec)).is_file():
            self.gone[path] = "first weights"

    def _choose_tensors(self, kept: KeptStart, frozen: Collection[str]) -> set[str]:
        """Return the start tensors to publish, but none that the folder's weights or a base on the hub have."""
        model_format = find_certified_format(self.certified, self.state)
        saved = set(model_format.select_saved(name_model(self.state)).values()).intersection(frozen)
        if not self.include_data:
            return kept.list_fresh() - saved
        others = {name: leaf for name, leaf in kept.leaves.items() if name not in saved}
        return others.keys() - _find_on_hub(kept.bundle.repository, others)

    def _withdraw(self, path: str, is_kept: bool) -> None:
        self.withdrawn.add(path)
        if not is_kept:
            self.irreplaceable.add(path)

    @contextmanager
    def _noting_damage(self, path: str) -> Iterator[None]:
        try:
            yield
        except InvalidCertificate:
            self.damaged.add(path)

    def apply(self) -> Path | None:
        """Change the folder. Return the backup, if one was needed. Raises `ArtifactError` or `OSError`."""
        staged = input_files.list_input_files(self.staging)
        removed = self.withdrawn | self.damaged
        for path in staged | removed:
            validate_target(self.folder, path)
        lost = {path for path in self.irreplaceable | self.damaged if (self.folder / path).is_file()}
        backup = back_up(self.folder, lost) if lost else None
        for path in removed:
            (self.folder / path).unlink()
        for path in sorted(staged):
            (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
            (self.staging / path).replace(self.folder / path)
        return backup

    def report(self, backup: Path | None, warn: Warn) -> None:
        """Print what the folder now publishes, and warn of what it lacks or has lost."""
        inputs = self.folder / input_files.FOLDER
        sizes = {"rows": self._measure(self.rows), "first weights": self._measure(self.starts)}
        included = " and ".join(f"{format_size(size)} of {kind}" for kind, size in sizes.items() if size)
        if self.include_data and included:
            print_line(f"Included {included} in {inputs}, for anybody to read.")
        remaining = input_files.list_input_files(self.folder, "data")
        if remaining and not self.include_data:
            print_line(f"{inputs} still has {format_size(self._measure(remaining))} of rows from another call.")
        if self.withdrawn:
            warn(f"Removed rows or first weights of an earlier call from {inputs}. To publish them, pass {CONSENT}.")
        if backup is not None:
            warn(f"Files in {inputs} were removed or replaced. The earlier ones are in {backup}")
        if self.include_data and self.private_tasks:
            warn(f"The folder has no inputs of {count(self.private_tasks, 'private task')}: those are never written.")
        if self.gone:
            lacking = " and the ".join(dict.fromkeys(self.gone.values()))
            warning = (
                f"A replay needs inputs that the folder lacks, and that are not on this machine: the {lacking}. Write "
                "the folder where the task was submitted, or give its readers the script."
            )
            if self.include_data:
                warn(warning)
            else:  # the call asked only for the model, and its program may treat Python's warnings as errors
                print_line(f"Warning: {warning}")

    def _measure(self, paths: Collection[str]) -> int:
        return sum(measure_size(self.folder / path) for path in paths)


def _find_on_hub(repository: str | None, leaves: Mapping[str, Leaf]) -> set[str]:
    """Return the tensors that the closest cached commit of a hub repository has."""
    if not repository or not leaves:
        return set()
    wanted = frozenset(TensorIdentity.of(name, *leaf) for name, leaf in leaves.items())
    searches = (search_snapshot(snapshot, wanted) for snapshot in list_snapshots(repository))
    roots = max(searches, key=len, default=frozenset())
    return {name for name, leaf in leaves.items() if leaf.root in roots}
