"""The names that modules and definitions of the runtime have in the sealed archives, where they differ from today's.

A name is a module within the runtime, ``pallets.tasks.calls``, or a definition in one, ``pallets.tasks.calls:submit``.

Every renamed module has a row, which also covers the definitions in it. A renamed or moved definition needs a row only
if something looks it up in an archive:

- a migration, which the seal checks;
- a function given to `versions.as_of`, and the records and errors that it takes, returns or raises;
- an attribute of what `versions.import_runtime` returns. That row names the imported module, even if the module only
  re-exports the definition.

Parameters, fields and methods are not translated.
"""

from __future__ import annotations

from collections.abc import Mapping

SEALED_NAMES: dict[int, dict[str, str]] = {
    5: {
        "encrypted_tensors": "sealed_tensors",
        "pallets.democracy.hooks": "pallets.democracy.flow",
        "pallets.democracy.pruning": "pallets.democracy.forgetting",
        "pallets.democracy.referenda": "pallets.democracy.running",
        "pallets.disputes.demands:DELIVERY_CHARGE": "pallets.disputes.demands:TROUBLE",
        "pallets.disputes.encrypted_states": "pallets.disputes.sealed",
        "pallets.disputes.open_disputes": "pallets.disputes.lines",
        "pallets.disputes.pruning": "pallets.disputes.forgetting",
        "pallets.governance:parameters": "pallets.governance:figures",
        "pallets.profiles.lifecycle": "pallets.profiles.flow",
        "pallets.proofs.lost_disputes": "pallets.proofs.losses",
        "pallets.proofs.verdicts": "pallets.proofs.endings",
        "pallets.reports.pruning": "pallets.reports.forgetting",
        "pallets.system:migrate_network_parameters": "pallets.system:renew_figures",
        "pallets.tasks.accounting": "pallets.tasks.money",
        "pallets.tasks.lifecycle": "pallets.tasks.flow",
        "pallets.tasks.minimum_prices": "pallets.tasks.wages",
        "pallets.tasks.private": "pallets.tasks.closed",
        "pallets.tasks.pruning": "pallets.tasks.forgetting",
        "pallets.tasks.required_version": "pallets.tasks.needs",
        "pallets.tasks.size_limits": "pallets.tasks.keeping",
        "pallets.tasks.start_states": "pallets.tasks.stacking",
        "parameter_migration": "renewal",
        "random_draws": "drawing",
    },
}
"""The last version that was sealed before a rename -> today's name -> the name in the archives up to that version.

A seal changes nothing here. If a name changes again, update the key of its row, and add a row under the newest version.
"""


def renames_since(version: int) -> dict[str, str]:
    """Return the rows that apply to the archive of a version: today's name -> its name there."""
    renames: dict[str, str] = {}
    for last_version in sorted(SEALED_NAMES, reverse=True):
        if version <= last_version:
            renames |= SEALED_NAMES[last_version]
    return renames


def sealed_name(version: int, name: str) -> str:
    """Return the name that one of today's modules or definitions has in the archive of a version."""
    return _translate(name, renames_since(version))


def draft_name(version: int, name: str) -> str:
    """Return today's name of a module or definition in the archive of a version."""
    return _translate(name, {sealed: today for today, sealed in renames_since(version).items()})


def _translate(name: str, renames: Mapping[str, str]) -> str:
    if name in renames:
        return renames[name]
    module, colon, definition = name.partition(":")
    return renames.get(module, module) + colon + definition
