"""Dispute clocks: each party's time budget, and when it loses by timeout.

Each party has a budget of blocks on the chain's clock, which runs slower while blocks are full (`system.CLOCK`). Time
for replays comes on top. Each root that is due costs both parties a replay: the defender to answer, and the challenger
to compare. A party replays sequentially, and none of its clocks runs until it has had time for all that it owes.
Otherwise a few dozen sham disputes about different segments would overload an honest worker.
"""

from __future__ import annotations

from solvent.runtime.codec import replace
from solvent.runtime.dispute.bounds import replay_gas, replay_time
from solvent.runtime.dispute.game import turn
from solvent.runtime.dispute.moves import Party
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.disputes.storage import DISPUTES, GAMES, REPLAYS, TIMEOUTS, Dispute, Timeout, parameters
from solvent.runtime.pallets.tasks.storage import RECOMPUTATION
from solvent.runtime.state import State
from solvent.runtime.vm.gas import gas_units


def replay_blocks(ctx: Context, game: Game, speed: int = 0) -> int:
    """Return the number of blocks allowed for the replay that the due move needs, at a task's minimum ``speed``."""
    root = game.claim.job.program
    time = gas_units(replay_time(tasks.checked_program(ctx, root), game, RECOMPUTATION.get(ctx.state, root)))
    return -(-time // max(parameters(ctx.state).gas_per_block, speed))


def due_gas(ctx: Context, game: Game) -> int:
    """Return the gas of the replay that the due move needs."""
    return gas_units(replay_gas(tasks.checked_program(ctx, game.claim.job.program), game))


def put_waiting(state: State, number: int, dispute: Dispute, game: Game) -> None:
    """Store a dispute whose mover's clock has begun to run."""
    DISPUTES.put(state, number, dispute)
    GAMES.put(state, number, game)
    TIMEOUTS.schedule(state, dispute.deadline, Timeout(number, dispute.moves))


def stop_clock(ctx: Context, dispute: Dispute, mover: Party) -> Dispute:
    """Deduct the turn's duration from the mover's clock."""
    used = max(ctx.clock - dispute.since, 0)
    if mover is Party.DEFENDER:
        return replace(dispute, defender_blocks=max(dispute.defender_blocks - used, 0))
    return replace(dispute, challenger_blocks=max(dispute.challenger_blocks - used, 0))


def start_clock(ctx: Context, dispute: Dispute, game: Game, before: Game | None = None) -> Dispute:
    """Start the clock of the next turn, in a new game or after a move from ``before``.

    The defender gets replay time for a root that is due, and the challenger for one that was posted.
    """
    speed = tasks.options_of(ctx.state, dispute.task).minimum_speed
    _owe_replay(ctx, dispute.defender, game, speed)
    if before is not None:
        _owe_replay(ctx, dispute.challenger, before, speed)
    who, left = dispute.challenger, dispute.challenger_blocks
    if (mover := turn(game)) is Party.DEFENDER:
        who, left = dispute.defender, dispute.defender_blocks
    since = _free_from(ctx, who)
    return replace(dispute, waits_for=mover, since=since, deadline=since + left)


def _free_from(ctx: Context, who: bytes) -> int:
    """Return the clock height at which a party can have finished all replays that it owes."""
    return max(REPLAYS.get(ctx.state, who) or 0, ctx.clock)


def _owe_replay(ctx: Context, who: bytes, game: Game, speed: int) -> None:
    """Queue the replay for a root behind those that the party already owes."""
    if blocks := replay_blocks(ctx, game, speed):
        REPLAYS.put(ctx.state, who, _free_from(ctx, who) + blocks)


def forget_replays(ctx: Context, dispute: Dispute) -> None:
    """Prune the records of finished replays."""
    for who in (dispute.defender, dispute.challenger):
        if (REPLAYS.get(ctx.state, who) or ctx.clock) < ctx.clock:
            REPLAYS.delete(ctx.state, who)
