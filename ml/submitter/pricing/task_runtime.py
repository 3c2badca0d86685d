"""The runtimes on which tasks are priced and submitted: the newest sealed one, or a draft."""

from __future__ import annotations

from solvent.client import Client
from solvent.ml.submitter.errors import UnsupportedRuntime
from solvent.ml.submitter.retry import wait_until
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import advise, newest_sealed, release_of

UPGRADE_GUIDE = "docs/guides/upgrading.md#upgrading-a-network"


def require_task_runtime(client: Client) -> int:
    """Return the runtime version under which a task would be submitted now.

    :raises UnsupportedRuntime: if the chain's next block runs an older or a newer one than this release submits on.
    """
    version: int = client.read(system.RUNTIME_VERSION)
    if _takes_tasks(version):
        return version
    _wait_for_due_upgrade(client)
    rules = client.call("system_rules")
    version = rules["version"]
    if _takes_tasks(version):
        return version

    newest = newest_sealed()
    heights = [int(upgrade["height"], 16) for upgrade in rules["upgrades"] if upgrade["version"] == newest]
    if version > newest:
        remedy = f"To submit on it, {advise(version)}"
    elif heights:
        remedy = f"Wait for its upgrade, which is scheduled for block {heights[0]:,}: `solvent upgrade` shows it"
    elif client.read(system.PARAMETERS).block.instant_finality:
        remedy = (
            f"Restart `solvent dev` with Solvent {release_of(newest)} or later. The development chain then upgrades "
            "itself, and keeps its data"
        )
    else:
        remedy = f"Its operators upgrade it by a vote or in the genesis file: see {UPGRADE_GUIDE}"
    raise UnsupportedRuntime(
        f"this chain runs runtime version {version}, and this release submits tasks only on version {newest}. "
        f"{remedy}. Nothing new was paid, and a run that has begun can be resumed then"
    )


def _wait_for_due_upgrade(client: Client) -> None:
    """Wait for the next block if it upgrades the runtime, as the first block of every new chain does.

    An upgrade changes the network's parameters, so no price is known before it.
    """
    next_block = client.read(system.NUMBER) + 1
    if any(int(upgrade["height"], 16) == next_block for upgrade in client.call("system_rules")["upgrades"]):
        wait_until(client, lambda: client.read(system.NUMBER) >= next_block)


def _takes_tasks(version: int) -> bool:
    """Return whether a version is the newest sealed one, or a draft by its own number or the one that it will get."""
    return newest_sealed() <= version <= system.RULES_VERSION or system.is_draft(version)
