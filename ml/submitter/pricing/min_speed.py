"""The options that set a task's deadlines: whether activations are recomputed, and its workers' minimum speed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.pricing.market import wants_recomputation
from solvent.runtime.codec import replace
from solvent.runtime.pallets import system, tasks
from solvent.runtime.pallets.tasks import Options, TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.pallets.tasks.speed import speed_in_gas

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

MOST_GFLOPS = 2**24


def count_training_blocks(client: Client, bundle: Bundle, spec: TaskSpec, options: Options) -> int:
    """Return the shortest training deadline that the chain accepts for a task with these options."""
    train, init = check_bytes(bundle.record.train), check_bytes(bundle.record.init) if bundle.record.init else None
    return tasks.minimum_training_blocks(spec, train, init, client.read(system.PARAMETERS).market, options)


def choose_pace(client: Client, bundle: Bundle, spec: TaskSpec, gflops: float | None) -> Options:
    """Return the options for a minimum speed of ``gflops``. Without one, it is the least that the task needs.

    :raises InvalidRequest: The training does not fit the network's longest deadline. The message names what would.
    """
    network, has_speeds = client.read(system.PARAMETERS), client.read(system.RUNTIME_VERSION) >= tasks.OPTIONS_SINCE
    plain = Options(recompute=wants_recomputation(client, bundle, spec))
    longest: int = network.market.maximum_training_blocks

    def at(speed: float) -> Options:
        return replace(plain, minimum_speed=speed_in_gas(round(speed * 10**9), network.block))

    def fits(speed: float) -> bool:
        return count_training_blocks(client, bundle, spec, at(speed)) <= longest

    if gflops and not has_speeds:
        raise InvalidRequest(
            f"`min_speed` needs runtime version {tasks.OPTIONS_SINCE}; wait for this network's upgrade"
        )
    if fits(gflops or 0):
        return at(gflops or 0)
    least = next(filter(fits, (2**power for power in range(MOST_GFLOPS.bit_length()))), None) if has_speeds else None
    if least and not gflops:
        return at(least)
    needed = count_training_blocks(client, bundle, spec, at(gflops or 0))
    steps = spec.steps * (longest - network.market.minimum_training_blocks) // needed
    remedies = [f"raise `min_speed` to {least:,}"] if least else []
    remedies += [f"train at most {steps:,} steps per task, with `until` or `task train`"] if steps else []
    raise InvalidRequest(
        f"{spec.steps:,} steps need a deadline of {needed:,} blocks, and this network allows {longest:,}: "
        + ", or ".join(remedies or ["use a smaller batch or shorter rows"])
    )
