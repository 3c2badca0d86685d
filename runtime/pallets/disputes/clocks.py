"""Dispute clocks: each party's time budget, and when it loses by timeout.

Each party has a budget of blocks on the chain's clock, which runs slower while blocks are full (`system.CLOCK`).

- A worker with a stake in the task has a week. Each of its moves gives it a day back, up to the week.
- A third party risks only a bond. It has an hour, plus all the time that its opponent has used.

Without these additions, a cheat would move whenever its opponent has just switched off.

Time for replays comes on top. Each root that is due costs both parties a replay: the defender to answer, and the
challenger to compare. A party does a task's replays one after the other, and none of its clocks in that task runs until
it has had time for all of them. Otherwise sham disputes about the segments of a very large task would overload it.
With a plan, each replayed step gets the time of its own program. By the slowest one, a submitter could add an expensive
program that hardly runs, dispute its cheap task, and lock the workers' stakes for years.
"""

from __future__ import annotations

from collections.abc import Sequence

from solvent.runtime.codec import replace
from solvent.runtime.dispute.bounds import (
    ROOT_PHASES,
    count_replayed,
    is_first_reveal,
    replay_gas,
    replay_overhead,
    replay_time,
)
from solvent.runtime.dispute.game import program_of, turn
from solvent.runtime.dispute.moves import Party, Phase
from solvent.runtime.dispute.records import Game
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.disputes.storage import (
    DISPUTES,
    GAMES,
    TASK_REPLAYS,
    TIMEOUTS,
    Dispute,
    Timeout,
    parameters,
)
from solvent.runtime.pallets.tasks.storage import RECOMPUTATION
from solvent.runtime.parameters import day_blocks, hour_blocks, week_blocks
from solvent.runtime.state import State
from solvent.runtime.vm.check import Summary
from solvent.runtime.vm.gas import gas_units

OVERHEAD_MARGIN = 2
"""The factor on a replay's overhead. At the presets' speed, an interpreted operation then gets 40 microseconds."""


def replay_blocks(ctx: Context, game: Game, speed: int = 0) -> int:
    """Return the number of blocks allowed for the replay that the due move needs, at a task's minimum ``speed``.

    That speed is the kernels'. The overhead is added at the network's speed, or a submitter could ask for a high speed
    and dispute long sums, which every worker interprets slowly.
    """
    plan = tasks.PLANS.get(ctx.state, game.claim.job.program)
    program = tasks.checked_program(ctx, program_of(game, plan))
    roots = (program.root,) if plan is None else plan.programs
    paces = [(RECOMPUTATION.get(ctx.state, root), _require_summary(ctx.state, root)) for root in roots]
    network_speed = parameters(ctx.state).gas_per_block
    task_speed = max(network_speed, speed)
    times = [replay_time(program, game, *pace) for pace in paces]
    if not any(times):
        return 0
    runs = [1] if plan is None else [count_replayed(game, plan.order, index) for index in range(len(roots))]
    time = gas_units(_average(times, runs))
    overhead = gas_units(OVERHEAD_MARGIN * _average([replay_overhead(program, game, *pace) for pace in paces], runs))
    # time / task_speed + overhead / network_speed, rounded up.
    return -(-(time * network_speed + overhead * task_speed) // (task_speed * network_speed))


def _average(times: Sequence[int], runs: Sequence[int]) -> int:
    """Return a replay's time, given what it would take if all steps ran one program, and how many steps run each."""
    return -(-sum(time * count for time, count in zip(times, runs, strict=True)) // sum(runs))


def _require_summary(state: State, root: bytes) -> Summary:
    """Return the summary of a program that has been opened, or that a plan names."""
    summary = tasks.SUMMARIES.get(state, root)
    assert summary is not None
    return summary


def _preparation_blocks(state: State, task_id: bytes, game: Game) -> int:
    """Return the blocks for computing a claim's start state.

    Only a tolerant task's comparison needs any, since it reads the ends of all replays of a segment. It gets the time
    for replays that the challenger of a profile has.
    """
    programs = tasks.AUDIT_PROGRAMS.get(state, task_id)
    if game.phase is not Phase.SEGMENT_ROOT or programs is None or game.claim.job.program != programs.distance:
        return 0
    return max(tasks.require_task(state, task_id).estimate.profile_blocks - workers.parameters(state).profile_blocks, 0)


def due_gas(ctx: Context, game: Game) -> int:
    """Return the gas of the replay that the due move needs."""
    root = game.claim.job.program
    plan = tasks.PLANS.get(ctx.state, root)
    if plan is None:
        return gas_units(replay_gas(tasks.checked_program(ctx, root), game))
    others = [_require_summary(ctx.state, member) for member in plan.programs[1:]]
    return gas_units(replay_gas(tasks.checked_program(ctx, plan.programs[0]), game, others, plan.order))


def put_open_dispute(state: State, number: int, dispute: Dispute, game: Game) -> None:
    """Store an open dispute and its game, and schedule the timeout of its current turn."""
    DISPUTES.put(state, number, dispute)
    GAMES.put(state, number, game)
    TIMEOUTS.schedule(state, dispute.deadline, Timeout(dispute=number, moves=dispute.moves))


def has_stake(state: State, task_id: bytes, who: bytes) -> bool:
    """Return whether an account is a worker of a task, and not a third party. A solver's fee is at stake too."""
    task = tasks.TASKS.get(state, task_id)
    return workers.LOCKS.contains(state, (who, task_id)) or (task is not None and task.solver == who)


def first_budget(state: State, task_id: bytes, who: bytes) -> int:
    """Return the blocks on a challenger's clock when its dispute begins."""
    network = system.parameters(state)
    return week_blocks(network) if has_stake(state, task_id, who) else hour_blocks(network)


def charge_move(ctx: Context, dispute: Dispute, mover: Party) -> Dispute:
    """Stop the clock after a move, and add what a move earns: a day for a worker, its duration for a third party."""
    network = system.parameters(ctx.state)
    stopped = stop_clock(ctx, dispute, mover)

    def with_day(blocks: int) -> int:
        return max(min(blocks + day_blocks(network), week_blocks(network)), blocks)

    is_worker = has_stake(ctx.state, dispute.task, dispute.challenger)  # a defender always is
    if mover is Party.CHALLENGER:
        return replace(stopped, challenger_blocks=with_day(stopped.challenger_blocks)) if is_worker else stopped
    waited = 0 if is_worker else dispute.defender_blocks - stopped.defender_blocks
    return replace(
        stopped, defender_blocks=with_day(stopped.defender_blocks), challenger_blocks=stopped.challenger_blocks + waited
    )


def stop_clock(ctx: Context, dispute: Dispute, mover: Party) -> Dispute:
    """Deduct the turn's duration from the mover's clock."""
    used = max(ctx.clock - dispute.since, 0)
    if mover is Party.DEFENDER:
        return replace(dispute, defender_blocks=max(dispute.defender_blocks - used, 0))
    return replace(dispute, challenger_blocks=max(dispute.challenger_blocks - used, 0))


def start_clock(ctx: Context, dispute: Dispute, game: Game, before: Game | None = None) -> Dispute:
    """Start the clock of the next turn, in a new game or after a move from ``before``.

    The defender gets replay time for a root that is due. The challenger gets it when that root's tree is revealed,
    since its turn begins only then: time from the root on would pass while the defender holds back its reveal.
    """
    owe_replay(ctx, dispute.task, dispute.defender, game)
    if before is not None and before.phase not in ROOT_PHASES.values():
        owe_replay(ctx, dispute.task, dispute.challenger, before)
        if is_first_reveal(before):
            owe_replay(ctx, dispute.task, dispute.challenger, replace(before, phase=ROOT_PHASES[before.cursor.level]))
    mover = turn(game)
    if mover is Party.DEFENDER:
        who = dispute.defender
        blocks_left = dispute.defender_blocks
    else:
        who = dispute.challenger
        blocks_left = dispute.challenger_blocks
    since = replays_done(ctx, dispute.task, who)
    return replace(dispute, waits_for=mover, since=since, deadline=since + blocks_left)


def replays_done(ctx: Context, task_id: bytes, who: bytes) -> int:
    """Return the clock height at which a party can have finished the replays that it owes in a task."""
    return max(TASK_REPLAYS.get(ctx.state, (task_id, who)) or 0, ctx.clock)


def owe_replay(ctx: Context, task_id: bytes, who: bytes, game: Game) -> None:
    """Queue the replay that the due move needs behind those that the party already owes in this task."""
    blocks = replay_blocks(ctx, game, tasks.options_of(ctx.state, task_id).minimum_speed)
    blocks += _preparation_blocks(ctx.state, task_id, game)
    if blocks == 0:
        return
    TASK_REPLAYS.put(ctx.state, (task_id, who), replays_done(ctx, task_id, who) + blocks)


def prune_replays(ctx: Context, dispute: Dispute) -> None:
    """Prune the replay queues of an ended dispute's parties, if their time has passed or the task is over."""
    task = tasks.TASKS.get(ctx.state, dispute.task)
    is_over = task is None or task.status in tasks.OVER
    for who in (dispute.defender, dispute.challenger):
        if is_over or replays_done(ctx, dispute.task, who) == ctx.clock:
            TASK_REPLAYS.delete(ctx.state, (dispute.task, who))
