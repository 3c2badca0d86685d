"""Worst cases of plans: the most programs, segments and steps in the order, and programs that take longest to store."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from solvent.bench.weights import fat_task as fat
from solvent.bench.weights import large_programs
from solvent.bench.weights.weighing import Action, Case, World, account, call, give_held
from solvent.runtime.codec import encode, replace
from solvent.runtime.dispute.game import open_game
from solvent.runtime.dispute.moves import Phase
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import disputes, system, tasks
from solvent.runtime.pallets.disputes.calls import weigh_game
from solvent.runtime.pallets.disputes.clocks import due_gas, replay_blocks
from solvent.runtime.pallets.tasks.outlines import compute_facts
from solvent.runtime.pallets.tasks.programs import CACHE, count_weighed_bytes, put_program
from solvent.runtime.parameters import TOKEN
from solvent.runtime.state import State
from solvent.runtime.vm.check import MAX_NAME, check_program
from solvent.runtime.vm.job import Claim
from solvent.runtime.vm.plan import MAX_ORDER, MAX_PROGRAMS, StepPlan, compute_plan_root
from solvent.runtime.vm.program import Node, Program

SUBMITTER = account(31)
DISPUTE = 2_000
CLOCKS = 3
"""The most replays whose time one move computes. At most two of them take any, and so count the plan's steps."""


def planning(world: World) -> Iterator[Case]:
    """Yield the cases of storing a program, of submitting a plan, and of reading one in a dispute."""
    world.write(lambda state: give_held(state, SUBMITTER, 10**9 * TOKEN, {}))
    world.write(lambda state: system.RUNTIME_VERSION.put(state, system.RULES_VERSION))
    world.write(system.admit_deep_programs)
    small = fat.wide_program(fat.SMALL_NODES)
    widest, widest_init = large_programs.of_tensors()
    for suffix, program in (
        ("", small),
        (".tensors", widest),
        (".long_tensors", large_programs.of_tensors(MAX_NAME)[0]),
        (".largest", large_programs.largest()),
    ):
        storing = tasks.StoreProgram(encode(program), check_program(program).distinct_nodes, recompute=False)
        length = count_weighed_bytes(storing.program)
        name = f"tasks.store_program{suffix}"
        yield Case(name, call(SUBMITTER, storing), CACHE.clear, unit="tasks.submit.byte", units=length)

    for number, (suffix, steps) in enumerate((("", MAX_PROGRAMS), (".long", MAX_ORDER))):
        planned = _put_plan(world, small, fat.init_program(), steps)
        name = f"tasks.submit_with_plan{suffix}"
        yield Case(name, call(SUBMITTER, planned), CACHE.clear, unit="tasks.submit_with_plan.step", units=steps)
        reading = _read_in_dispute(world, planned.plan, small, DISPUTE + number)
        yield Case(f"tasks.plan{suffix}", reading, unit="tasks.plan.step", units=steps)

    planned = _put_plan(world, widest, widest_init, MAX_PROGRAMS)
    length = count_weighed_bytes(encode(widest)) + count_weighed_bytes(encode(widest_init))
    yield Case("tasks.submit.planned", call(SUBMITTER, planned), CACHE.clear, unit="tasks.submit.byte", units=length)


def _put_plan(world: World, first: Program, init: Program, steps: int) -> tasks.SubmitWithPlan:
    """Store the programs of a plan whose order has so many steps, and return its submission."""
    fills = [Node("fill", (number,), ()) for number in range(1, MAX_PROGRAMS)]
    programs = [first, *(replace(first, nodes=(*first.nodes, fill)) for fill in fills)]
    roots: list[bytes] = []

    def store(state: State) -> None:
        for program in programs:
            checked = put_program(state, encode(program))
            tasks.FACTS.put(state, checked.root, compute_facts(checked, recompute=False))
            roots.append(checked.root)

    world.write(store)
    order = [step % MAX_PROGRAMS for step in range(steps)]
    Random(0).shuffle(order)  # counting takes longest where the processor cannot predict the next step
    plan = StepPlan(tuple(roots), bytes(order))
    spec = replace(fat.fat_spec(first, 10), program=compute_plan_root(plan), init_program=check_program(init).root)
    submission = tasks.Submit(encode(spec), encode(first), encode(init), ())
    distinct = check_program(first).distinct_nodes + check_program(init).distinct_nodes
    counted = tasks.SubmitCounted(submission, distinct)
    return tasks.SubmitWithPlan(counted, tasks.NO_OPTIONS, tasks.NO_REQUIREMENTS, plan, omits_frozen=False)


def _read_in_dispute(world: World, plan: StepPlan, first: Program, number: int) -> Action:
    """Return the action of all that opening a dispute, or a move, reads of a plan. The job spans its order thrice."""
    root = compute_plan_root(plan)
    job, _ = fat.fat_job(first)
    game = open_game(Claim(replace(job, program=root, first_step=0, steps=3 * len(plan.order) - 1), bytes(32)))
    world.write(lambda state: tasks.PLANS.put(state, root, plan))
    world.write(lambda state: disputes.GAMES.put(state, number, game))
    move = disputes.Play(number, 0, None)  # type: ignore[arg-type]

    def run(ctx: Context) -> None:
        due_gas(ctx, game)
        for phase in (Phase.SEGMENT_ROOT, *[Phase.SELECT] * (CLOCKS - 1)):  # `due_gas` has counted them once
            weigh_game(ctx.state, move)
            replay_blocks(ctx, replace(game, phase=phase))

    return run
