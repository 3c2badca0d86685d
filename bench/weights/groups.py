"""Worst cases of the groups pallet: full lists, and private tasks with the most readers and keys."""

from __future__ import annotations

from collections.abc import Iterator

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights.weighing import Case, World, account, call, give_held
from solvent.runtime.pallets import groups
from solvent.runtime.pallets.groups.members import group_reason, request_reason
from solvent.runtime.pallets.groups.storage import DEPOSIT, MAXIMUM_KEYS
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State

FIRST = 70_000
OWNER, NEWCOMER, ASKING = (account(FIRST + number) for number in range(3))
MEMBERS = tuple(account(FIRST + 10 + number) for number in range(groups.MAXIMUM_MEMBERS))
FULL, FREE = "f" * 32, "r" * 32


def key_boxes(count: int, filling: int = 1) -> tuple[groups.SealedKeys, ...]:
    """Return key boxes for the submitter and a number of readers."""
    box = bytes([filling]) * groups.MAXIMUM_BOX
    return tuple(groups.SealedKeys(who, box) for who in (OWNER, *MEMBERS[:count]))


def grouping(world: World) -> Iterator[Case]:
    """Yield the cases of a full group, one with a last free slot, and a task for all members of the first."""
    task = fat.SECRET

    def prepare(state: State) -> None:
        groups.GROUPS.put(state, FULL, groups.Group(OWNER, MEMBERS))
        groups.GROUPS.put(state, FREE, groups.Group(OWNER, MEMBERS[1:]))
        groups.REQUESTS.put(state, groups.Request(FREE, ASKING), 1)
        publics = (bytes(32),) * (MAXIMUM_KEYS - 1)
        groups.READERS.put(state, task, groups.Readers(OWNER, FULL, key_boxes(len(MEMBERS), filling=0), (), publics))
        give_held(state, OWNER, 10**6 * TOKEN, {group_reason(name): DEPOSIT for name in (FULL, FREE)})
        give_held(state, ASKING, TOKEN, {request_reason(FREE): DEPOSIT})
        give_held(state, NEWCOMER, 10**6 * TOKEN, {})

    world.write(prepare)
    yield Case("groups.create", call(OWNER, groups.Create("n" * 32)))
    yield Case("groups.ask", call(NEWCOMER, groups.Ask(FULL)))
    yield Case("groups.admit", call(OWNER, groups.Admit(FREE, ASKING)))
    yield Case("groups.remove", call(OWNER, groups.Remove(FULL, MEMBERS[-1])))
    yield Case("groups.disband", call(OWNER, groups.Disband(FULL)))
    for name, count in (("groups.change_keys", 1), ("groups.change_keys.wide", len(MEMBERS))):
        changing = call(OWNER, groups.ChangeKeys(task, key_boxes(count), bytes(32)))
        yield Case(name, changing, unit="groups.key", units=count + 1)
