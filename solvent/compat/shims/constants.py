"""Constants of earlier releases that Solvent no longer uses."""

from typing import ParamSpec

from solvent.runtime.pallets.tasks.required_version import UPLOADED_START
from solvent.runtime.vm.operator_base import Feature

ANSWER_BYTES = 256
"""The most that the extrinsic of a demand's answer took in 0.4.0, without its tensors."""
ANSWER_BYTES_EACH = 68
"""The most that each tensor added to `ANSWER_BYTES`."""
GOALS = {"overhead_exact": 0.20, "without_replays": 0.10, "waiting": 0.02}
"""The goals of the protocol benchmark."""
GOAL_LAG = 2
"""The goal of the throughput benchmark."""
TARGETS = {"cold_beside": 3_700, "warm": 6_000}
"""The goals of the transfer benchmark."""
PAGE_BYTES = 32 * 1024
"""The size of a page of hashes in a dispute's stored tree."""
STAYS = ("keystore", "network", "account", "password")
"""What ``solvent purge-chain`` named as kept."""

Given = ParamSpec("Given")


class Part(Feature):
    """A `Feature` under the class name that `BROUGHT` was released with."""


BROUGHT = Part(*UPLOADED_START)
"""Equal to `UPLOADED_START`."""
CACHE_BYTES = 2 * 1024 * 1024
"""Half of the program cache's size before runtime version 7."""
