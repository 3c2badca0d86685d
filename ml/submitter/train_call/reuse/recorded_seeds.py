"""The seeds under which earlier calls have recorded their batches.

After a restart an unseeded script has another seed. Shuffled with that, it would have other data, and pay again.
"""

from __future__ import annotations

from dataclasses import replace

from solvent.ml.backend.objects.seeds import RecordingSeed
from solvent.ml.submitter.accounting.journal import Journal, list_runs


def recall_seed(seed: RecordingSeed, name: str | None) -> RecordingSeed:
    """Return the seed of the first call with this key and ``name``; ``seed`` if there was none."""
    earlier_runs = list_recorded_runs(seed.key, name)
    if not earlier_runs:
        return seed
    return replace(seed, value=int(earlier_runs[0].extras["seed"]), position=read_position(earlier_runs[0]))


def describe_seed(seed: RecordingSeed, name: str | None) -> dict[str, str]:
    """Return the entries for a run's journal by which `recall_seed` finds its seed."""
    named = "" if name is None else "yes"
    return {"recording": seed.key, "seed": str(seed.value), "position": str(seed.position), "named": named}


def list_earlier_positions(seed: RecordingSeed, name: str | None) -> list[RecordingSeed]:
    """Return a seed at the positions from which its training may have been paid for, unless that is only its own.

    A notebook's cell that runs again finds the generator further on. Each position costs a compilation, so these are
    only the latest run's, and the start of the stream, where runs without a stored position began. If a run began at
    the seed's own position, that comes first: the latest run of a restarted script may be that of a later call.
    """
    runs = [journal for journal in list_recorded_runs(seed.key, name) if int(journal.extras["seed"]) == seed.value]
    latest = sorted(runs, key=lambda journal: journal.created)[-1:]
    unmarked = [journal for journal in runs if "position" not in journal.extras]
    positions = dict.fromkeys(read_position(journal) for journal in (*latest, *unmarked))
    others = [replace(seed, position=position) for position in positions if position != seed.position]
    return [seed, *others] if others and seed.position in map(read_position, runs) else others


def read_position(journal: Journal) -> int:
    """Return the `RecordingSeed.position` of a run."""
    return int(journal.extras.get("position", 0))


def list_recorded_runs(key: str, name: str | None) -> list[Journal]:
    """Return the runs with a `RecordingSeed.key`, and with this ``name`` if there is one, the oldest first."""
    journals = [journal for journal in reversed(list_runs().values()) if journal.extras.get("recording") == key]
    if name is None:  # unnamed runs first: every unnamed call takes the same seed, whatever was named in between
        journals.sort(key=lambda journal: bool(journal.extras["named"]))
    else:
        journals = [journal for journal in journals if name in _list_names(journal)]
    return journals


def _list_names(journal: Journal) -> list[str]:
    """Return what a user may call a run: its names, and the ids of its tasks."""
    return [journal.name, journal.former_name, *(f"0x{entry.task.hex()}" for entry in journal.entries)]
