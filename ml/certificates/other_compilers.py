"""Whether another compiler than the reader's made a folder's tasks. The same file may then give other ones.

That is the publisher's word. So it only ever turns a refutation into a doubt, and confirms nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from solvent.certificates import Verified
from solvent.certificates.claims import Doubt
from solvent.certificates.records import SettledTask
from solvent.ml.certificates.parts import list_parts
from solvent.ml.training import compiler_version
from solvent.ml.training.saved_models.input_files import read_environment
from solvent.version import VERSION

ADVICE = "Compare it with --task in that release, and rely on this one for all other checks"
"""A publisher could name a release whose checks can be fooled."""


def describe_other_compiler(folder: Path, parts: Sequence[SettledTask]) -> str:
    """Name the release that compiled the ``parts`` of a training, or an evaluation; empty if it is the reader's."""
    stated = [read_environment(folder, part.id) for part in parts]
    if stated[0] is None or stated[0].release is None:
        return (
            f"The folder does not name the release of Solvent that compiled it, like those of {_guess(parts[0])}, and "
            f"the publisher's may give another task. {ADVICE}"
        )
    for environment in filter(None, stated):
        if (environment.release, environment.compiler) != (VERSION, compiler_version.CURRENT):
            return f"The publisher names Solvent {environment.release}, whose compiler may give another task. {ADVICE}"
    return ""


def _guess(task: SettledTask) -> str:
    """Return the releases whose folders have no environment for such a task."""
    first = "0.5.0" if task.drawn else "0.4.0"
    last = "0.7.0" if task.is_private else "0.6.0"
    return f"{first} to {last}"


def name_other_compilers(verified: Verified, doubts: Sequence[Doubt]) -> None:
    """Add the release to use to the ``doubts`` that the reader's task has left, unless one names it."""
    scored = {score.path: [score.task] for score in verified.scores}
    for subject in dict.fromkeys(doubt.subject for doubt in doubts if not doubt.is_allowed):
        advice = describe_other_compiler(verified.folder, scored.get(subject) or list_parts(verified.certified))
        if advice and not any(advice in reason for reason in verified.findings.unconfirmed):
            verified.findings.doubt(subject, f"{advice}.")
