"""Private tasks, which only an allowlist of accounts can read (`solvent.runtime.pallets.groups`).

Every spec names its samples twice: by the root of the plain samples, which replays and disputes use, and by the root of
their blob. A private task's blob is encrypted. Workers of runtime version 1 cannot decrypt it, so they are not drawn.
"""

from __future__ import annotations

from solvent.runtime.codec import AccountId, Hash, Record
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import groups
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.groups.readers import weigh_keys
from solvent.runtime.pallets.tasks.calls import SubmitCounted, enter, weigh_counted
from solvent.runtime.pallets.tasks.spec import NO_OPTIONS, TOLERANT, Options, compute_task_id
from solvent.runtime.pallets.tasks.storage import NEEDS, PALLET, Task
from solvent.runtime.state import State
from solvent.runtime.vm.plan import StepPlan

PRIVATE_SINCE = 2
"""The first runtime version that has private tasks."""


class SubmitFor(Record):
    """Submit a private task. ``keys`` has a sealed key for each reader, the submitter included; they must belong to
    ``group`` if one is named. ``start`` has the encrypted blobs of the start state, and ``public`` is the key that
    encrypts states for holders."""

    counted: SubmitCounted
    """The task."""
    group: str
    """The group that the other readers must belong to; empty for none."""
    keys: tuple[groups.SealedKeys, ...]
    """The task's key, encrypted for each reader."""
    start: tuple[Item, ...]
    """The encrypted blobs of the start state."""
    public: Hash
    """The public key of the secret with which states are encrypted for holders."""


def weigh_private(args: SubmitFor) -> int:
    """Return the weight of a private task's submission, in nanoseconds."""
    return weigh_counted(args.counted) + weigh_keys(args.keys)


@PALLET.call(weight=weigh_private)
def submit_for(ctx: Context, origin: AccountId, args: SubmitFor) -> None:
    """Submit a task that only its readers can read, work on or challenge."""
    enter_private(ctx, origin, args)


def enter_private(
    ctx: Context, origin: AccountId, args: SubmitFor, options: Options = NO_OPTIONS, plan: StepPlan | None = None
) -> bytes:
    """Store a new private task, and return its id."""
    task_id = enter(ctx, origin, args.counted.submission, args.counted.distinct_nodes, options, plan)
    readers = groups.Readers(
        submitter=origin, group=args.group, keys=args.keys, start=args.start, publics=(args.public,)
    )
    groups.enter_readers(ctx, task_id, readers)
    version = PRIVATE_SINCE
    if ctx.proxy is not None:
        version = groups.SIGNERS_SINCE  # an earlier worker would take keys of any task of the account
    NEEDS.put(ctx.state, task_id, max(NEEDS.get(ctx.state, task_id) or 0, version))
    return task_id


def may_audit_own(state: State, task: Task) -> bool:
    """Return whether the submitter may be drawn to audit a proof that finds no verifier. Only an audit can refute a
    tolerant proof, no outsider can audit a private one, and its solver is paid after a week."""
    return task.spec.mode == TOLERANT and groups.is_private(state, compute_task_id(task.spec))
