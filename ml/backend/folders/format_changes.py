"""The files in which a model differs from the folder of an earlier task."""

from __future__ import annotations

import json

from solvent.certificates.stamps import drop_stamps
from solvent.formats.model_format import ModelFormat


def compare_formats(kept: ModelFormat, own: ModelFormat) -> list[str]:
    """Return the files in which a model's ``own`` format differs from what an earlier task has fixed."""
    outdated = {
        name
        for name in kept.files.keys() & own.files.keys()
        if _read_settings(name, kept.files[name]) != _read_settings(name, own.files[name])
    }
    if kept.companions and own.companions:
        outdated.update(path for path, _ in kept.companions.items() ^ own.companions.items())
    if kept.has_configuration:
        outdated.update({*own.unfixed} - {*kept.unfixed})
    return sorted(outdated)


def _read_settings(name: str, text: str) -> str:
    """Return a configuration without its version stamps. Another submitter's may be malformed."""
    try:
        return json.dumps(drop_stamps(name, json.loads(text)))
    except (ValueError, RecursionError):
        return text
