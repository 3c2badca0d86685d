"""URLs of a task's data and start state. They are hints: the chain neither fetches nor checks them.

The spec names the content by its root, so a URL may change, be wrong or be dead. Each worker decides which URLs it
follows (`solvent.downloads.url_policy`).
"""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Hash, Record
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.pallet import Context
from solvent.runtime.pallets.tasks.lifecycle import require_status, require_task
from solvent.runtime.pallets.tasks.storage import (
    LIVE,
    LOCATIONS,
    PALLET,
    BadLocation,
    Located,
    Location,
    NotTheSubmitter,
)
from solvent.runtime.weights import CALLS

MAXIMUM_LOCATIONS = 8
MAXIMUM_URL = 1024
"""Characters of a URL, all of them printable ASCII."""


class Locate(Record):
    """Replace the URLs of the task's samples, step scalars and start state."""

    task: Hash
    """The task's id."""
    locations: tuple[Location, ...]
    """The new URLs, at most `MAXIMUM_LOCATIONS`."""


@PALLET.call(weight=CALLS["tasks.locate"])
def locate(ctx: Context, origin: AccountId, args: Locate) -> None:
    """Set the URLs of a task's data. They can be changed until the task is over."""
    task = require_task(ctx.state, args.task)
    if origin != task.submitter:
        raise NotTheSubmitter(f"task {args.task.hex()} was submitted by another account")
    require_status(task, *LIVE)
    if len(args.locations) > MAXIMUM_LOCATIONS:
        raise BadLocation(f"{len(args.locations)} URLs: at most {MAXIMUM_LOCATIONS}")
    spec = task.spec
    task_roots = {spec.data_blob, spec.scalars_blob, spec.start} - {EMPTY_STATE_ROOT}
    for location in args.locations:
        if location.root not in task_roots:
            raise BadLocation(f"{location.root.hex()} is neither the task's samples, nor its scalars, nor its start")
        if not 1 <= len(location.url) <= MAXIMUM_URL or not all("!" <= letter <= "~" for letter in location.url):
            raise BadLocation(f"a URL has 1 to {MAXIMUM_URL} characters of ASCII without spaces")
    LOCATIONS.put(ctx.state, args.task, args.locations)
    ctx.deposit(Located(task=args.task, urls=len(args.locations)))
