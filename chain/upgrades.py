"""Which changes of the rules are to come, and how much of the stake could follow them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from solvent.chain.rules import Upgrades, resolve_plan
from solvent.runtime.pallets import session, system
from solvent.runtime.releases.versions import is_known, resolve
from solvent.runtime.state import State


class Upgrade(NamedTuple):
    """Rules that are to come, not before block ``height``, and whether this release has them."""

    version: int
    height: int
    is_known: bool


class Readiness(NamedTuple):
    """Stake of the validators in office whose releases have some rules, and of all of them, in units."""

    ready: int
    total: int


def upgrades_to_come(state: State, number: int, upgrades: Upgrades) -> list[Upgrade]:
    """What is planned for blocks above ``number``, after which this is the state."""
    version, decided = system.RUNTIME_VERSION.get(state), system.UPGRADE.get(state)
    planned = {later: height for later, height in resolve_plan(state, upgrades).items() if height > number}
    if decided.version > version or decided.version == system.REHEARSAL < version:
        planned.setdefault(resolve(state, decided.version), decided.height)
    return [Upgrade(later, height, is_known(later)) for later, height in sorted(planned.items())]


def readiness(state: State, version: int, heard: Mapping[bytes, int]) -> Readiness:
    """How much stake could follow these rules, by the validators' notes on the chain, and by what they said outside of
    it: ``heard`` has the newest rules for session keys, which is all there is under version 1."""
    ready = total = 0
    for member in session.MEMBERS.get(state):
        total += member.weight
        if newest_rules(state, member, heard) >= version:
            ready += member.weight
    return Readiness(ready, total)


def newest_rules(state: State, member: session.Member, heard: Mapping[bytes, int]) -> int:
    """The newest rules that a validator is known to have; everybody has those in force."""
    return max(session.newest_rules(state, member), heard.get(member.key, 0))
