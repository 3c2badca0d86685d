"""The migrations of open disputes."""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.dispute.bounds import ROOT_PHASES
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system
from solvent.runtime.pallets.disputes.clocks import has_stake, owe_replay, put_open_dispute, replays_done
from solvent.runtime.pallets.disputes.outcome import has_outlived_proof, require_open
from solvent.runtime.pallets.disputes.storage import GAMES, PALLET, REPLAYS, Dispute
from solvent.runtime.parameters import week_blocks
from solvent.runtime.state import State


@PALLET.on_upgrade(6)
def reschedule_disputes(state: State) -> None:
    """Schedule the deadline of every open dispute again, and no later than this version would set it.

    Version 5 dropped a deadline whose handling failed, and let a party's other tasks postpone deadlines without bound.
    """
    # A migration runs between two blocks, so the weight that this context counts is discarded.
    ctx = Context(state, system.NUMBER.get(state), system.CLOCK.get(state), author=b"", parent_hash=b"")
    open_disputes = {number: require_open(state, number) for number in sorted(GAMES.keys(state))}
    for dispute, game in open_disputes.values():
        if not has_outlived_proof(state, dispute):  # its program may be pruned
            _queue_replays(ctx, dispute, game)
    for number, (dispute, game) in open_disputes.items():
        mover = dispute.defender if dispute.waits_for == Party.DEFENDER else dispute.challenger
        excess = max(dispute.since - replays_done(ctx, dispute.task, mover), 0)
        shortened = replace(dispute, since=dispute.since - excess, deadline=dispute.deadline - excess)
        put_open_dispute(state, number, shortened, game)
    for who in list(REPLAYS.keys(state)):
        REPLAYS.delete(state, who)


def _queue_replays(ctx: Context, dispute: Dispute, game: Game) -> None:
    """Give each party that still owes replays the time for all of this game's: version 5 did not record which."""
    for who in (dispute.defender, dispute.challenger):
        if (REPLAYS.get(ctx.state, who) or 0) > ctx.clock:
            for phase in ROOT_PHASES.values():
                owe_replay(ctx, dispute.task, who, replace(game, phase=phase))


@PALLET.on_upgrade(8)
def add_week_to_disputes(state: State) -> None:
    """Fill up the clock of every worker that is in a dispute to a week. A development chain has no week to give."""
    network = system.parameters(state)
    if network.block.instant_finality:
        return
    week = week_blocks(network)
    for number in sorted(GAMES.keys(state)):
        dispute, game = require_open(state, number)
        is_worker = has_stake(state, dispute.task, dispute.challenger)
        challenger_blocks = week if is_worker else dispute.challenger_blocks
        deadline = dispute.since + (week if dispute.waits_for == Party.DEFENDER else challenger_blocks)
        filled = replace(dispute, defender_blocks=week, challenger_blocks=challenger_blocks, deadline=deadline)
        put_open_dispute(state, number, filled, game)
