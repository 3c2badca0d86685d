"""The options that set a task's deadlines: whether activations are recomputed, and its workers' minimum speed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.matching.market import check_programs, wants_recomputation
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import Options, TaskSpec
from solvent.runtime.pallets.tasks.speed import speed_in_gas

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

MAXIMUM_GFLOPS = 2**24
_DEFAULT_SPEEDS = [2**power for power in range(MAXIMUM_GFLOPS.bit_length())]
"""The speeds, in GFLOP/s, that a large task may get if it names none."""


def count_training_blocks(client: Client, bundle: Bundle, spec: TaskSpec, options: Options) -> int:
    """Return the shortest training deadline that the chain accepts for a task with these options."""
    train, init = check_programs(bundle)
    return tasks.minimum_training_blocks(spec, train, init, client.read(system.PARAMETERS).market, options)


def choose_deadline_options(client: Client, bundle: Bundle, spec: TaskSpec, gflops: float | None) -> Options:
    """Return the options for a minimum speed of ``gflops``. Without one, it is the least that the task needs.

    :raises InvalidRequest: The training does not fit the network's longest deadline. The message names what would.
    """
    network = client.read(system.PARAMETERS)
    recompute = wants_recomputation(bundle, spec)
    longest_deadline: int = network.market.maximum_training_blocks

    def options_at(speed: float) -> Options:
        return Options(recompute=recompute, minimum_speed=speed_in_gas(round(speed * 10**9), network.block))

    def deadline_at(speed: float) -> int:
        return count_training_blocks(client, bundle, spec, options_at(speed))

    requested_speed = gflops or 0
    deadline = deadline_at(requested_speed)
    if deadline <= longest_deadline:
        return options_at(requested_speed)

    sufficient_speed = next((speed for speed in _DEFAULT_SPEEDS if deadline_at(speed) <= longest_deadline), None)
    if sufficient_speed and not gflops:
        return options_at(sufficient_speed)

    remedies = []
    if sufficient_speed:
        remedies.append(f"raise `min_speed` to {sufficient_speed:,}")
    fitting_steps = spec.steps * (longest_deadline - network.market.minimum_training_blocks) // deadline
    if fitting_steps:
        remedies.append(f"train at most {fitting_steps:,} steps per task, with `until` or `task train`")
    advice = ", or ".join(remedies) or "use a smaller batch or shorter rows"
    raise InvalidRequest(
        f"{spec.steps:,} steps need a deadline of {deadline:,} blocks, and this network allows {longest_deadline:,}: "
        f"{advice}"
    )
