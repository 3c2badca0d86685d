"""Finding the saved journal that has the state of a model and its optimizer, and continuing it."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import numpy as np
from torch import Tensor, nn

from solvent.ml.backend.inputs.kept_bundles import copy_bundle
from solvent.ml.backend.objects.optimizer_state import read_optimizer_state
from solvent.ml.capture.optim.kinds import find_kind, name_kind
from solvent.ml.capture.optim.optimizers import read_optimizer
from solvent.ml.capture.optim.step_counts import STEP
from solvent.ml.live.catalog import FIRST_FOLDER
from solvent.ml.live.engine import Engine
from solvent.ml.live.journal import Journal
from solvent.ml.live.journal_folders import LOCK_FILE, Lock, create_folder, list_saved, lock_folder
from solvent.ml.live.mirrors import Marker, find_different, list_mirrors
from solvent.ml.live.plan import join_live_programs
from solvent.ml.live.terms import LiveSetup
from solvent.ml.training.bundle import Bundle
from solvent.runtime.errors import SolventError
from solvent.runtime.trees import hash_tagged
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

DAMAGE = (OSError, ValueError, LookupError, TypeError, SolventError)
"""What reading a damaged journal raises."""
NO_CONSENT = (
    "The model has the state of a saved recording, whose rows were kept out of {}. `include_data` would publish them, "
    "so a new certificate begins with the present weights."
)


class Resumed(NamedTuple):
    """A locked journal that ends after some ``updates``, and an engine that has their state."""

    engine: Engine
    lock: Lock
    updates: int


def describe_objects(setup: LiveSetup) -> str:
    """Return a digest of all but the values of the state that a model and its optimizer would have."""
    settings = read_optimizer(setup.optimizer, setup.model, None, 1)
    moments = sorted(settings.buffers().keys() - settings.counters().keys())
    shapes = [(name, tuple(tensor.shape)) for name, tensor in list_mirrors(setup.model).items()]
    described = (name_kind(find_kind(setup.optimizer)), settings.trained, moments, shapes, setup.has_reports)
    return hash_tagged(b"solvent:live", repr(described).encode()).hex()


def build_marker(journal: Journal, model: nn.Module) -> Marker:
    """Return what marks a journal's steps."""
    return Marker(model, journal.facts["always_updated"] or journal.facts["trained"])


def list_candidates(journal: Journal, model: nn.Module) -> list[int]:
    """Return the updates after which a model may have had its present weights."""
    mark = build_marker(journal, model).mark_model()
    marks = journal.collect("mark")[journal.list_update_ends() - 1]
    return [int(update) + 1 for update in np.flatnonzero(marks == mark)]


def find_update(engine: Engine, candidates: list[int], mirrors: Mapping[str, Tensor]) -> int | None:
    """Return the last of these updates whose state has the ``mirrors``' values; None if none has."""
    ends = engine.journal.list_update_ends()
    found = None
    # Going back runs steps again, so the last is tried first, and the others in one pass.
    for update in (*candidates[-1:], *candidates[:-1]):
        engine.reach(int(ends[update - 1]))
        if find_different(mirrors, engine.state) is None:
            found = update
            if update == candidates[-1]:
                break
    return found


def resume_journal(folder: Path, setup: LiveSetup, objects: str) -> Resumed | None:
    """Continue a journal after the update that has the objects' state; None if it has none.

    :param objects: the result of `describe_objects`.
    """
    with ExitStack() as stack:
        lock = lock_folder(folder)
        if lock is None:
            return None
        stack.callback(lock.release)
        try:
            if Journal.read_facts(folder).get("objects") != objects:
                return None
            found = _find_state(Journal.open(folder), setup)
        except DAMAGE as error:
            warn_user(f"A saved recording of this model cannot be continued, and is left out: {error}")
            return None
        if found is None:
            return None
        engine, update = found
        if setup.include_data and (others := set(engine.journal.facts.get("withheld_from", ())) - {str(setup.certify)}):
            print_line(NO_CONSENT.format(min(others)))
            return None
        step = int(engine.journal.list_update_ends()[update - 1])
        engine.reach(step)
        # Another checkpoint may continue the later updates, or another process this one.
        if update < engine.journal.facts["saved_updates"] or not lock.is_enforced:
            lock = _move_to_copy(engine)
        else:
            stack.pop_all()
    note_consent(engine.journal, setup)
    _cut(engine, step, update)
    return Resumed(engine, lock, update)


def note_consent(journal: Journal, setup: LiveSetup) -> None:
    """Note the folder that a training keeps its rows out of. Only a call for that same folder may publish them."""
    folders = set(journal.facts.get("withheld_from", ()))
    if setup.certify is not None:
        folders.add(str(setup.certify))
    journal.facts["withheld_from"] = [] if setup.include_data else sorted(folders)


def _move_to_copy(engine: Engine) -> Lock:
    """Let an engine continue with a copy of its journal, and return the lock of that."""
    folder, lock = create_folder()
    source = engine.journal.folder
    copy_bundle(engine.first, folder / FIRST_FOLDER)
    for path in source.iterdir():
        if path.is_file() and path.name != LOCK_FILE:
            shutil.copy(path, folder)
    engine.move_to(Journal.open(folder), Bundle.open(folder / FIRST_FOLDER))
    return lock


def _cut(engine: Engine, step: int, update: int) -> None:
    """Forget all that came after a step."""
    journal = engine.journal
    for later in [saved for saved in engine.saved.files if saved > step]:
        engine.saved.delete(later)
    journal.keep(step)
    journal.facts["saved_updates"] = update
    journal.facts["ends"] = {task: steps for task, steps in journal.facts.get("ends", {}).items() if steps <= step}
    journal.save()
    if len(journal.programs) < len(engine.plan.programs):
        engine.adopt(join_live_programs(journal.programs, engine.first.record.init))


def _find_state(journal: Journal, setup: LiveSetup) -> tuple[Engine, int] | None:
    candidates = [own for own in list_candidates(journal, setup.model) if _has_counts(journal, setup, own)]
    if not candidates:
        return None
    journal.validate()
    engine = _open_engine(journal)
    found = find_update(engine, candidates, list_mirrors(setup.model, setup.optimizer))
    return None if found is None else (engine, found)


def _has_counts(journal: Journal, setup: LiveSetup, update: int) -> bool:
    """Return whether the optimizer has been through so many of a journal's updates. A new one starts another task."""
    facts = journal.facts
    optimizer = setup.optimizer
    carried = read_optimizer_state(setup.model, optimizer)
    settings = read_optimizer(optimizer, setup.model, None, 1)
    parameters = dict(setup.model.named_parameters())
    for name in set(facts["always_updated"]).difference(*(program.skippable for program in journal.programs)):
        if name not in carried and settings.groups[name].kept(()):
            return False
        count = optimizer.state.get(parameters[name], {}).get(STEP)
        if count is not None and int(count) != facts["earlier"].get(name, [0])[0] + update:
            return False
    return True


def _open_engine(journal: Journal) -> Engine:
    """Return an engine for a saved journal. Raises `ValueError` if its first weights are damaged."""
    first = Bundle.open(journal.folder / FIRST_FOLDER)
    if describe_start(first) != journal.facts["start"]:
        raise ValueError(f"{first.folder} is damaged")
    return Engine(journal, first, journal.facts["seed"], join_live_programs(journal.programs, first.record.init))


def describe_start(first: Bundle) -> str:
    """Return a digest of all that a bundle's first state follows from."""
    return hash_tagged(b"solvent:live", first.start_root + first.record.init).hex()


def list_saved_seeds() -> set[int]:
    """Return the seeds of the journals that can be resumed."""
    seeds = set()
    for folder in list_saved():
        with suppress(*DAMAGE):
            seeds.add(Journal.read_facts(folder)["seed"])
    return seeds
