"""The question that a call asks instead of paying, if a task of another `compiler_version` may be its own."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import NamedTuple

from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.training.bundle import Bundle


class PaidTask(NamedTuple):
    """A task that the user has to recognise. It was ``sent`` so many seconds after 1970."""

    task_id: bytes
    name: str
    sent: float

    def describe(self) -> str:
        date = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(self.sent))
        bundle = kept_bundle(self.task_id)
        settings = "" if bundle is None else f": {_describe_settings(bundle)}"
        return f"{self.name!r}, task 0x{self.task_id.hex()} of {date}{settings}"


def build_question(subject: str, tasks: Sequence[PaidTask], outcome: str, ours: Bundle | None = None) -> str:
    """Return the question. Of several ``tasks`` it suggests none, since a wrong id gets another call's result.

    :param subject: what the call is, such as "training".
    :param outcome: what a task's id as ``name`` does, such as "returns its score".
    :param ours: what the call has compiled, if that can be compared with the tasks.
    """
    lines = [f"another release of Solvent, PyTorch or the runtime made what may or may not be this {subject}:"]
    lines += [f"- {task.describe()}" for task in tasks]
    if ours is not None:
        lines.append(f"This call has {_describe_settings(ours)}.")
    if len(tasks) == 1:
        answer = f"If that task is this {subject}, name='0x{tasks[0].task_id.hex()}'"
    else:
        answer = f"If one of them is this {subject}, its id as `name`"
    lines.append(f"Nothing was paid. {answer} {outcome}. A new `name` pays for another {subject}")
    return "\n".join(lines)


def _describe_settings(bundle: Bundle) -> str:
    settings = [f"{title.lower()} {value}" for title, value in bundle.hyperparameters.items()]
    return ", ".join([*(settings or [f"{bundle.record.steps:,} steps"]), f"{bundle.record.samples:,} rows"])
