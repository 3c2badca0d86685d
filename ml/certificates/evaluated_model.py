"""Comparing the model of a task file that only evaluates with a folder's: its weights, and its configuration."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import torch
from torch import Tensor, nn

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import CONFIGURATION, WEIGHTS, Standing
from solvent.certificates.findings import show_some
from solvent.certificates.standings import has_training
from solvent.formats.model_format import PLAIN
from solvent.ml.capture.evaluation.compiler import save_model_files
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.evaluation.task_files import EvaluationFile, read_evaluation_file
from solvent.ml.capture.init.provenance import origin_of
from solvent.ml.certificates.differences import TASK_FILE
from solvent.ml.certificates.folder_tensors import map_model, map_published, read_leaves
from solvent.ml.certificates.formats import SavedModel, confirm_format
from solvent.ml.certificates.recomputing import is_rounded, name_tensor, take_as_settled


def confirm_weights(verified: Verified, file: EvaluationFile, source: str = TASK_FILE) -> None:
    """Compare the weights that a file builds with the certified ones, and add to the findings."""
    findings = verified.findings
    tensors = list_tensors(file.model)
    names = {name_tensor(state_name, leaf) for state_name, leaf in read_leaves(verified).items()}
    same, rounded = _find_same(verified, tensors)
    differing = sorted((names | tensors.keys()) - same - rounded)
    if not differing:
        remark = ", up to rounding" if rounded else ""
        findings.record(WEIGHTS, Standing.CHECKED, f"the {source}'s model has the same{remark}")
        findings.established.append(f"The {source}'s model has the certified weights{remark}.")
    elif source == TASK_FILE and names == tensors.keys() and _are_placeholders(verified, file, differing):
        findings.warnings.append("The task file's model is untrained, so the folder's weights were put into it.")
    else:
        findings.doubt(
            WEIGHTS,
            f"The {source}'s model has other weights than the folder: {show_some(differing)}. If it only supplies "
            "the code, load the folder's weights in it.",
        )


def has_saved_weights(verified: Verified, model: nn.Module) -> bool:
    """Return whether a model has all tensors of a folder's weights files, up to rounding."""
    leaves = read_leaves(verified)
    same, rounded = _find_same(verified, list_tensors(model))
    return {
        name_tensor(name, leaves[name]) for name in leaves.keys() - verified.weights.omitted.keys()
    } <= same | rounded


def _find_same(verified: Verified, tensors: Mapping[str, Tensor]) -> tuple[set[str], set[str]]:
    """Return the names of the tensors that are the certified ones, and of those that differ only in rounding."""
    published = map_model(verified) | map_published(verified)
    same = set()
    rounded = set()
    for state_name, leaf in read_leaves(verified).items():
        name = name_tensor(state_name, leaf)
        if take_as_settled(tensors.get(name), state_name, leaf) is not None:
            same.add(name)
        elif is_rounded(tensors.get(name), state_name, published):
            rounded.add(name)
    return same, rounded


def _are_placeholders(verified: Verified, file: EvaluationFile, names: list[str]) -> bool:
    """Return whether a file only initialises these tensors, and so says nothing about their values."""
    tensors = list_tensors(file.model)
    if not all(_is_initial(tensors[name]) for name in names):
        return False
    if has_training(verified.certified):
        return True
    # Without a certified training, a file that draws the same weights each time describes just those.
    again = list_tensors(read_evaluation_file(file.path).model)
    return not all(torch.equal(tensors[name], again[name]) for name in names)


def _is_initial(tensor: Tensor) -> bool:
    origin = origin_of(tensor)
    is_drawn = origin is not None and (origin.draw is not None or bool(origin.made_of))
    return is_drawn or bool((tensor == tensor.flatten()[:1]).all())


def confirm_configuration(verified: Verified, file: EvaluationFile) -> bool:
    """Return whether a file's model is saved as the folder is. Otherwise the findings say what is not confirmed.

    :raises InvalidCertificate: They differ, and an evaluation fixed the folder's files.
    """
    with TemporaryDirectory(prefix="solvent-verify-") as scratch:
        model_format, _ = save_model_files(file.model, file.settings.get("processor"), Path(scratch))
        saved = SavedModel(Path(scratch), model_format or PLAIN)
        if has_training(verified.certified):
            return _compare_with_training(verified, saved)
        return confirm_format(verified, saved)


def _compare_with_training(verified: Verified, saved: SavedModel) -> bool:
    """A training may change settings, and this file does not claim to be its script. So it refutes nothing."""
    findings = verified.findings
    fixed = verified.weights.model_format
    undescribed = {} if saved.model_format.preprocessing_files else fixed.preprocessing_files
    companions = {name: digest for name, digest in fixed.companions.items() if name not in undescribed}
    weights = verified.weights._replace(model_format=replace(fixed, companions=companions))
    try:
        is_same = confirm_format(replace(verified, weights=weights), saved)
    except InvalidCertificate as error:
        findings.doubt(CONFIGURATION, f"Your model is not the folder's: {error}.")
        return False
    if is_same and undescribed:
        findings.record(CONFIGURATION, Standing.PUBLISHER, "your file has the same model, but no tokenizer")
    return is_same and not undescribed
