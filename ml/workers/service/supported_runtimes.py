"""The runtimes on which a worker works: the newest sealed one, the one before it, and drafts."""

from __future__ import annotations

from solvent.client import Client
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import newest_sealed, release_of

FIRST_SUPPORTED = 7
"""No worker has code for earlier runtime versions, except those up to the release of this one."""


def oldest_supported() -> int:
    """Return the oldest runtime version on which this release's workers work."""
    return max(newest_sealed() - 1, FIRST_SUPPORTED)


def describe_unsupported_runtime(client: Client) -> str:
    """Return why workers cannot work on the chain's next block, and what to do; "" if they can."""
    oldest = oldest_supported()
    if client.read(system.RUNTIME_VERSION) >= oldest:
        return ""
    # Block 0 of every chain has version 1, and a new chain upgrades in its first block.
    next_block = client.read(system.NUMBER) + 1
    rules = client.call("system_rules")
    due = [upgrade["version"] for upgrade in rules["upgrades"] if int(upgrade["height"], 16) <= next_block]
    version = max([rules["version"], *due])
    if version >= oldest:
        return ""
    return (
        f"the network runs runtime version {version}, and this release's workers need version {oldest} or later; "
        "its operators must upgrade it (docs/guides/upgrading.md#upgrading-a-network). To finish open jobs before "
        f"that, run Solvent {release_of(max(version, FIRST_SUPPORTED))} with the same --work-dir and --capacity 0"
    )
