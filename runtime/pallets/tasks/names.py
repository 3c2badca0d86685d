"""Public labels of tasks. Nothing depends on a name, and two tasks may share one."""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Hash, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.lifecycle import require_task
from solvent.runtime.pallets.tasks.storage import PALLET, NotTheSubmitter
from solvent.runtime.state import Map
from solvent.runtime.weights import CALLS

MAXIMUM_NAME = 48
"""The most characters of a name. An id in hexadecimal has more, so no name can pose as one."""
NAMES_SINCE = 2
"""The first runtime version that has names."""
NAMES: Map[bytes, str] = PALLET.map("names", Hash, str)
"""Task -> its name, if it has one."""


@PALLET.event
class Named(Record):
    """The task was given a ``name``, which replaces any earlier one."""

    task: Hash
    """The task's id."""
    name: str
    """The label: 1 to `MAXIMUM_NAME` printable ASCII characters."""


@PALLET.error
class BadName(DispatchError):
    """A name is empty or too long, or has characters that are not printable ASCII."""


class Name(Record):
    """Set a task's public name."""

    task: Hash
    """The task's id."""
    name: str
    """The label: 1 to `MAXIMUM_NAME` printable ASCII characters."""


def is_name(text: str) -> bool:
    """Return whether a text is a valid name: printable ASCII, without spaces at its ends."""
    return 0 < len(text) <= MAXIMUM_NAME and text == text.strip(" ") and all(" " <= letter <= "~" for letter in text)


@PALLET.call(weight=CALLS["tasks.name"])
def name(ctx: Context, origin: AccountId, args: Name) -> None:
    """Name a task. Its submitter may do so at any time; the name stays as long as the task's record."""
    task = require_task(ctx.state, args.task)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {args.task.hex()} was submitted by another account")
    if not is_name(args.name):
        raise BadName(f"a name has 1 to {MAXIMUM_NAME} printable characters of ASCII, and no space at its ends")
    NAMES.put(ctx.state, args.task, args.name)
    ctx.deposit(Named(task=args.task, name=args.name))
