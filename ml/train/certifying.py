"""The last stage of `solvent.train`: writing the certified folder of the weights that the model ends with."""

from __future__ import annotations

from pathlib import Path

from solvent.ml.backend.training import Backend, Missing, Result
from solvent.ml.capture.model_folder.companions import find_processor
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.errors import NoResult
from solvent.ml.train.unsaved_changes import describe_unsaved_changes
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.saved_models.model_folder import explain_unfixed_files
from solvent.ml.training.saved_models.suggestion import describe_written_model
from solvent.runtime.errors import SolventError
from solvent.text.terminal import print_line


def certify(backend: Backend) -> None:
    """Write the folder that the user named, or print how to get one. Raises `NoResult` if it cannot be written.

    If the model or its tokenizer is not the folder's, a warning says so.
    """
    certified = backend.call.certified
    path = certified.path
    result = backend.find_result()
    if isinstance(result, Missing):
        if path is not None:
            raise NoResult(f"the model is trained, but {path} was not written: {result.reason}")
        print_line(result.note)
        return

    if path is not None:
        _write(result, path, certified.include_data)
    elif result.command:
        print_line(f"For a folder with the model and its certificate, pass certify=FOLDER, or run: {result.command}")
    if path is not None or result.command:
        model, processor = unwrap(backend.call.model), find_processor(certified.trainer)
        if warning := describe_unsaved_changes(result.read_format, model, processor, certified.tried_format):
            print_line(warning)
    for line in result.describe():
        print_line(line)


def _write(result: Result, path: Path, include_data: bool) -> None:
    try:
        earlier = EarlierResult.read(path)
        result.write(
            path, include_data, discards_earlier=earlier is not None and earlier.task_id in result.predecessors
        )
    except SolventError as error:
        remedy = result.command and f". Write it at no cost with: {result.command}"
        raise NoResult(f"the model is trained and loaded, but {path} was not written: {error}{remedy}") from error
    announce_folder(path)


def announce_folder(path: Path) -> None:
    """Say that a certified folder is written, and how to verify it."""
    if explanation := explain_unfixed_files(path):
        print_line(explanation)
    print_line(describe_written_model(path))
