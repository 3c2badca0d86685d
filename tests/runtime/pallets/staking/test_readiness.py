"""An approved runtime upgrade waits until validators with over two thirds of the stake support it."""

from __future__ import annotations

import pytest

from solvent.runtime.block import Call, Inherent
from solvent.runtime.codec import encode
from solvent.runtime.errors import InvalidBlock
from solvent.runtime.executive import apply_extrinsic, is_upgrade_due
from solvent.runtime.pallets import session, staking, system
from tests.runtime.pallets.staking.network import Network
from tests.support.chain import TestChain, account

NEXT = system.RULES_VERSION + 1


@pytest.fixture
def network() -> Network:
    """Alice has four ninths of the stake, Bob three, Charlie two."""
    return Network()


def author_noting(network: Network, version: int) -> bytes:
    """A block whose author notes that it has the rules up to ``version``; returns the author."""
    ctx = network.start_block()
    note = session.build_note(ctx, version)
    if note is not None:
        apply_extrinsic(ctx, note)
    network.finish_block(ctx)
    return ctx.author


def decide(network: TestChain, height: int) -> None:
    """As a passed vote would."""
    state = network.state
    system.UPGRADE.put(state, system.Upgrade(NEXT, height))
    network.backend.apply(state.changes())


def test_an_upgrade_waits_for_two_thirds_of_the_stake(network: Network) -> None:
    decide(network, 3)
    ready = set[bytes]()
    while len(ready) < 3:
        weight = sum(member.weight for member in session.MEMBERS.get(network.state) if member.account in ready)
        total = sum(member.weight for member in session.MEMBERS.get(network.state))
        is_due = network.number + 1 >= 3 and 3 * weight > 2 * total
        assert is_upgrade_due(network.state, network.number + 1) == is_due
        ready.add(author_noting(network, NEXT))
    assert is_upgrade_due(network.state, network.number + 1)


def test_exactly_two_thirds_are_too_few_because_they_cannot_finalize(network: Network) -> None:
    decide(network, 3)
    state = network.state
    weights = {member.account: member.weight for member in session.MEMBERS.get(state)}
    ready = [account("//Alice"), account("//Charlie")]
    assert 3 * sum(weights[who] for who in ready) == 2 * sum(weights.values())
    for who in ready:
        session.KNOWN_RULES.put(state, who, NEXT)
    assert not is_upgrade_due(state, 3)


def test_nothing_is_due_before_its_height_or_out_of_turn(network: Network) -> None:
    state = network.state
    for member in session.MEMBERS.get(state):
        session.KNOWN_RULES.put(state, member.account, NEXT + 1)
    assert not is_upgrade_due(state, 100)
    system.UPGRADE.put(state, system.Upgrade(NEXT, 50))
    assert [is_upgrade_due(state, number) for number in (49, 50, 51)] == [False, True, True]
    system.UPGRADE.put(state, system.Upgrade(NEXT + 1, 50))
    assert not is_upgrade_due(state, 51)


def test_an_author_notes_only_a_changed_version_and_may_retract_it(network: Network) -> None:
    first = author_noting(network, NEXT)
    assert session.KNOWN_RULES.get(network.state, first) == NEXT
    while author_noting(network, NEXT) != first:
        pass
    ctx = network.start_block()
    while ctx.author != first:
        network.finish_block(ctx)
        ctx = network.start_block()
    assert session.build_note(ctx, NEXT) is None
    older = session.build_note(ctx, system.RULES_VERSION)
    assert older is not None
    apply_extrinsic(ctx, older)
    network.finish_block(ctx)
    assert session.KNOWN_RULES.get(network.state, first) == system.RULES_VERSION


def test_purging_session_keys_deletes_the_readiness_note(network: Network) -> None:
    while author_noting(network, NEXT) != account("//Alice"):
        pass
    network.submit("//Alice", staking.Chill())
    network.next_era(2)
    assert session.KNOWN_RULES.get(network.state, account("//Alice")) == NEXT
    network.submit("//Alice", session.PurgeKeys())
    assert session.KNOWN_RULES.get(network.state, account("//Alice")) is None


def test_a_sole_author_notes_the_runtime_version_of_the_block() -> None:
    chain = TestChain()
    ctx = chain.start_block()
    note = encode(Inherent(Call("session", "note_rules", encode(session.NoteRules(NEXT)))))
    with pytest.raises(InvalidBlock, match=f"version {NEXT} in a block of version {system.RULES_VERSION}"):
        apply_extrinsic(ctx, note)
    note = session.build_note(ctx, NEXT) or b""
    apply_extrinsic(ctx, note)
    chain.finish_block(ctx)
    assert session.read_note(chain.blocks[-1]) == system.RULES_VERSION
    assert session.build_note(chain.start_block(), NEXT) is None
    decide(chain, 2)
    assert is_upgrade_due(chain.state, 2)
