"""A submission's price as a chain of any runtime version computes it."""

from __future__ import annotations

from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks import NO_OPTIONS, OPTIONS_SINCE, Estimate, Options, TaskSpec
from solvent.runtime.parameters import Parameters
from solvent.runtime.releases.versions import as_of
from solvent.runtime.vm.program import MAX_NODES


class NoOptions(tasks.InvalidSpec):
    """A task has options, and the chain's runtime knows none."""


def price_as_of(
    rules: int, submission: tuple[bytes, bytes, bytes], network: Parameters, options: Options = NO_OPTIONS
) -> tuple[TaskSpec, Estimate]:
    """Return the spec and the price of a submission: its encoded spec, training program and init program.

    :raises NoOptions: if runtime version ``rules`` has no options.
    :raises DispatchError: if the chain would refuse the submission.
    """
    validate, carried = as_of(rules, tasks.validate_submission), tasks.carried_bytes(network.block)
    if options == NO_OPTIONS:
        return validate(*submission, network.market, rules, carried=carried)
    if rules < OPTIONS_SINCE:
        asked = next(name for name in Options.__struct_fields__ if getattr(options, name))
        raise NoOptions(
            f"the option `{asked}` needs runtime version {OPTIONS_SINCE}, and this network runs version {rules}: "
            "leave it out, or submit the task after the runtime upgrade"
        )
    return validate(*submission, network.market, rules, 5 * MAX_NODES, carried, options)
