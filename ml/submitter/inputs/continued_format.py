"""Whether a continued task's folder would describe its model.

A task that continues another one's whole state has no init program. So it fixes no format of its own, and its folder
gets the configuration and the tokenizer of an ancestor (`solvent.formats.model_format`).
"""

from __future__ import annotations

import dataclasses
import json
from contextlib import suppress
from typing import TYPE_CHECKING

from solvent.certificates.findings import show_some
from solvent.certificates.stamps import STAMP_OF_FILE
from solvent.client import Client
from solvent.formats.model_format import PLAIN, ModelFormat, with_outdated_mark
from solvent.ml.backend.folders.format_changes import compare_formats
from solvent.ml.capture.host.child_process import warn
from solvent.ml.submitter.tasks.results import fetch_format
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.runtime.codec import replace
from solvent.runtime.pallets.tasks import TaskSpec

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

KEEPS_FILES = (
    "A task that continues it keeps its configuration and tokenizer, but this training differs in {files}. So its "
    "certified folder may load as another model, and `solvent verify` will not confirm it. With --fine-tune, or "
    "fine_tunes, the folder gets the current files."
)


def mark_if_outdated(client: Client, bundle: Bundle, spec: TaskSpec) -> TaskSpec:
    """Return a task's spec, marked if it continues another task whose files do not describe the bundle's model.

    The mark is on chain, so the folder is not verified, whoever writes it.
    """
    if spec.init_program or not spec.base:
        return spec
    outdated = list_outdated_files(client, bundle, spec.base)
    if not outdated:
        return spec
    warn(f"task 0x{spec.base.hex()}", KEEPS_FILES.format(files=show_some(outdated)))
    return replace(spec, salt=with_outdated_mark(spec.salt))


def list_outdated_files(client: Client, bundle: Bundle, base_id: bytes) -> list[str]:
    """Return the files that a continuation of a task would keep, although the bundle's model has others."""
    own = bundle.model_format
    if own == PLAIN:
        return []
    base = take_snapshot(client, base_id).task.spec
    form = bundle.with_program(base.program)
    kept = fetch_format(client, base_id, [tensor.state for tensor in bundle.record.model_tensors])
    if form.program_root != base.program or form.record.data_root != base.data.root:
        return compare_formats(kept, own)

    # The files describe this training as well as they did the base's, so only the user's own changes count, such as
    # other names of the labels. Another version of a library writes other files for the same model.
    if _read_library_versions(kept) != _read_library_versions(own):
        return []
    return compare_formats(kept, dataclasses.replace(own, unfixed=[]))


def _read_library_versions(model_format: ModelFormat) -> dict[str, object]:
    """Return the versions of the libraries that wrote a format's files."""
    stamps = {}
    for name in model_format.files.keys() & STAMP_OF_FILE.keys():
        with suppress(ValueError, RecursionError, LookupError, TypeError):  # another submitter's may be malformed
            stamps[name] = json.loads(model_format.files[name])[STAMP_OF_FILE[name]]
    return stamps
