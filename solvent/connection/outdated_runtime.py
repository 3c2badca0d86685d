"""The warning that a network runs an older runtime than the newest one that this release has sealed."""

from __future__ import annotations

from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import newest_sealed


def describe_outdated_runtime(version: int) -> str:
    """Return what is wrong with a runtime version and where to read on, or "" if it is not outdated."""
    newest = newest_sealed()
    if version >= newest:
        return ""
    comparison = "much weaker than" if version <= system.REHEARSAL else "older than"
    return (
        f"runtime version {version} is outdated: it is {comparison} version {newest} (see SECURITY.md). "
        "docs/guides/upgrading.md tells the network's operators how to upgrade"
    )
