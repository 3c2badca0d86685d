"""Storing the further step programs of a task, each by a call of its own, before the task is submitted.

The chain holds a deposit for each, and returns it with the submission, or after a day without one. It keeps one deposit
for an account and a program, so a call that is sent again after a crash costs only its fee.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.submitter.pricing.block_space import list_storing_calls
from solvent.runtime.pallets import tasks

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


def list_unstored(client: Client, bundle: Bundle, options: tasks.Options) -> list[tasks.StoreProgram]:
    """Return the calls that store those of a bundle's step programs which the chain lacks."""
    calls = list_storing_calls(bundle.record.train, options)
    roots = [program.root for program in bundle.programs.programs[1:]]
    return [
        call
        for call, root in zip(calls, roots, strict=True)
        if not tasks.is_stored(client.read(tasks.FACTS, root), options.recompute)
    ]
