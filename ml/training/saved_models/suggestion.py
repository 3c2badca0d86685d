"""The command with which anybody can verify a folder that was just written."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path

from solvent.certificates import InvalidCertificate, NotChecked
from solvent.certificates.card import read_replay_base
from solvent.certificates.evidence import show_hash
from solvent.certificates.findings import object_to_pools, object_to_training
from solvent.certificates.objections import UNAUDITED
from solvent.certificates.records import Certified, SettledTask, verify_evidence
from solvent.certificates.scores import read_statement
from solvent.certificates.standings import has_training, list_vouched, resumes_origin
from solvent.certificates.verifying import find_weights_file, verify_unanchored
from solvent.certificates.weights import name_model, read_file_format
from solvent.ml.training.saved_models.evaluations import list_evaluations, read_certified, read_leaves
from solvent.ml.training.saved_models.input_files import has_samples, name_start_tensors, read_start_leaves
from solvent.ml.training.tensor_files import map_file
from solvent.runtime.pallets.tasks import EXACT


def describe_written_model(folder: Path) -> str:
    """Say that a certified folder is written, and how to verify it. Raises as `suggest_verification`."""
    return f"Wrote the model and its certificate. {describe_verification(folder)}"


def describe_verification(folder: Path) -> str:
    """Say how anybody can verify a folder, or why nobody can. Raises as `suggest_verification`."""
    return explain_doubt(folder) or f"Anybody can check them: {suggest_verification(folder)}"


def explain_doubt(folder: Path) -> str:
    """Say why a folder will not be confirmed, whatever chain or replay a reader adds; empty if nothing is known."""
    try:
        doubts = [doubt.reason for doubt in verify_unanchored(folder).findings.doubts]
    except NotChecked:  # a limit of this machine
        doubts = []
    except InvalidCertificate as error:
        doubts = [f"{error}."]
    return f"`solvent verify` will not confirm the folder: {doubts[0]}" if doubts else ""


def suggest_verification(folder: Path) -> str:
    """Return a replay if the folder has its inputs. Otherwise a chain stands in, or a script must give them.

    :raises SolventError: The folder is damaged.
    """
    certified = read_certified(folder)
    scores = [verify_evidence(read_statement(folder, path).evidence).last for path in list_evaluations(folder)]
    lacks_weights = _lacks_first_weights(folder, certified)
    base = read_replay_base(folder) if lacks_weights else ""
    replay = ["--replay", "all", *(["--base", base] if base else [])]
    trainings = certified.lineage.values() if has_training(certified) else ()
    with_own_rows = [task for task in trainings if not resumes_origin(certified, task)]
    has_rows = all(has_samples(folder, task.spec) for task in (*with_own_rows, *scores))
    is_exact = all(task.spec.mode == EXACT for task in trainings)
    if has_rows and is_exact and (base or not lacks_weights):
        options = replay
    elif certified.chain is None:
        options = [*replay, "--task", "SCRIPT"]
    else:
        options = ["--genesis", show_hash(certified.chain.genesis)]
        options += [word for name in _list_objections(certified, scores) for word in ("--accept", name)]
        if any(score.is_local for score in scores):
            options += ["--task", "SCRIPT"]
    return shlex.join(["solvent", "verify", str(folder), *options])


def _list_objections(certified: Certified, scores: Iterable[SettledTask]) -> list[str]:
    """Return the names of what a reader must accept to rely on a folder's chain."""
    names = [objection.name for objection in object_to_training(certified)]
    for score in scores:
        if not score.is_local and (list_vouched(score) != set(score.segments) or any(object_to_pools([score], ""))):
            names.append(UNAUDITED)
    return list(dict.fromkeys(names))


def _lacks_first_weights(folder: Path, certified: Certified) -> bool:
    """Return whether a training starts from tensors that are neither among a folder's inputs nor in its weights."""
    final = read_leaves(folder)
    saved = read_file_format(find_weights_file(folder), certified).select_saved(name_model(final))
    in_weights = {final[name] for name in saved.values()}
    for task in certified.lineage.values():
        if task.spec.base or task.origins:
            continue
        leaves = read_start_leaves(folder, task.spec)
        path = folder / name_start_tensors(task.spec)
        published = map_file(path) if path.is_file() else {}
        if leaves is None or any(name not in published and leaf not in in_weights for name, leaf in leaves.items()):
            return True
    return False
