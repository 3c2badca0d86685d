"""``solvent upgrade``: show a chain's runtime version and scheduled upgrades, or dry-run the next upgrade."""

from __future__ import annotations

import shutil
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import click

from solvent.chain.consensus.slots import is_primary
from solvent.chain.ledger import Ledger
from solvent.chain.runtime_upgrades.upgrade_dry_run import (
    BlockDryRun,
    next_version,
    recent_blocks,
    try_block,
    try_migration,
)
from solvent.chain.storage.db import Database
from solvent.chain.storage.db_snapshot import copy_database
from solvent.chain.storage.store import Store
from solvent.cli.chains import chain_options, data_of, fail_without_chain, has_database
from solvent.cli.options import JSON, NODE_URL, option_with_default
from solvent.cli.output import fail, print_json, say, show_amount, with_progress_bar
from solvent.cli.paths import UserPath
from solvent.client import Client
from solvent.node.config import DEVELOPMENT_WINDOW
from solvent.runtime.errors import SolventError
from solvent.runtime.releases.versions import advise, describe_version, is_released

SHOWN = 10


@click.command(name="upgrade")
@click.option("--try", "is_trial", is_flag=True, help="Dry-run the next runtime version on a copy of the node's data.")
@option_with_default("--blocks", 200, click.IntRange(1), "With --try: re-execute this many of the latest blocks.")
@click.option(
    "--keep",
    type=UserPath(file_okay=False),
    help="With --try: keep the copy in this folder, to continue it with solvent dev.",
)
@chain_options
@NODE_URL
@JSON
def command(
    is_trial: bool, blocks: int, keep: Path | None, chain: str | None, base_path: Path | None, url: str, as_json: bool
) -> None:
    """Show the runtime version, scheduled upgrades and validators' readiness.

    With --try, re-execute the latest blocks under the next runtime version and show what would change. This works on a
    copy, so the node can keep running and its data is not modified.

    \b
    solvent upgrade --url http://127.0.0.1:9944         query a running node
    solvent upgrade --try --base-path DIR               dry-run the next upgrade
    solvent upgrade --try --keep COPY --base-path DIR   then continue with: solvent dev --base-path COPY
    """
    if not is_trial:
        if keep is not None:
            raise click.UsageError("--keep requires --try")
        if base_path is not None:
            say(f"--base-path is ignored without --try; querying the node at {url}", err=True)
        with Client(url, patience=2.0) as client:
            show_rules(client.call("system_rules"), as_json)
        return
    folder = data_of(chain, base_path)
    if not has_database(folder):
        fail_without_chain(folder)
    if keep is not None and keep.exists():
        fail(f"{keep} exists already; choose another name, or remove it first")
    try:
        if keep is not None:
            trial = dry_run_upgrade(folder, keep, blocks, is_kept=True)
            show_dry_run(trial, as_json)
            if not as_json:
                option = "" if trial["isReleased"] else " --draft-runtime"
                say(f"To continue the copy under that runtime: solvent{option} dev --base-path {keep}")
            return
        with tempfile.TemporaryDirectory(prefix=".solvent-trial-", dir=folder, ignore_cleanup_errors=True) as copy:
            show_dry_run(dry_run_upgrade(folder, Path(copy), blocks, is_kept=False), as_json)
    except (SolventError, OSError) as error:
        fail(str(error))


def show_rules(rules: dict[str, Any], as_json: bool) -> None:
    """Print the result of the RPC method `system_rules`."""
    if as_json:
        print_json(rules)
        return
    say(f"Runtime  {describe_version(rules['version'])}")
    if rules["isReleased"]:
        say(f"Release  supports runtime versions up to {rules['newest']}")
    for upgrade in rules["upgrades"]:
        lacking = "" if upgrade["isKnown"] else f"; {advise(upgrade['version'])} before then"
        say(f"Upgrade  {describe_version(upgrade['version'])} from block {int(upgrade['height'], 16)} on{lacking}")
        if int(upgrade["totalStake"]):
            share = 100 * int(upgrade["readyStake"]) // int(upgrade["totalStake"])
            say(f"Ready    {share}% of the stake")


def dry_run_upgrade(folder: Path, copy: Path, count: int, is_kept: bool) -> dict[str, Any]:
    """Copy a node's chain, and re-execute its latest blocks under the next runtime version."""
    copy_database(folder / "db", copy / "db")
    if is_kept and (folder / "blobs").is_dir():
        shutil.copytree(folder / "blobs", copy / "blobs")
    with Database(copy / "db", create=False) as database:
        store = Store(database, DEVELOPMENT_WINDOW)
        ledger = Ledger(store, is_primary)
        version = next_version(ledger)
        migrated = try_migration(ledger)
        hashes = recent_blocks(ledger, count)
        trials = [try_block(ledger, hash_, version) for hash_ in with_progress_bar("Trying", hashes, len(hashes))]
        if is_kept and not is_released(version):
            store.allow_draft(version)
        return describe(ledger.head_number, version, migrated, trials)


def describe(head: int, version: int, migrated: Counter[str], trials: list[BlockDryRun]) -> dict[str, Any]:
    """Render a dry run's result as JSON."""
    entries = sum((trial.entries for trial in trials), Counter[str]())
    return {
        "version": version,
        "isReleased": is_released(version),
        "migrated": dict(sorted(migrated.items())),
        "firstBlock": head - len(trials) + 1,
        "lastBlock": head,
        "extrinsics": sum(trial.extrinsics for trial in trials),
        "differences": [
            {
                "block": difference.block,
                "position": difference.position,
                "call": difference.call,
                "before": difference.before,
                "after": difference.after,
            }
            for trial in trials
            for difference in trial.differences
        ],
        "feesBefore": str(sum(trial.fee_before for trial in trials)),
        "feesAfter": str(sum(trial.fee_after for trial in trials)),
        "entries": dict(sorted(entries.items())),
    }


def show_dry_run(trial: dict[str, Any], as_json: bool) -> None:
    """Print the result of a dry run."""
    if as_json:
        print_json(trial)
        return
    say(f"Runtime {describe_version(trial['version'])}")
    say(f"The upgrade itself changes {_list(trial['migrated'])}")
    if trial["lastBlock"] < trial["firstBlock"]:
        say("No block can be re-executed: none has its parent's state stored")
        return
    differences = trial["differences"]
    say(
        f"Blocks {trial['firstBlock']} to {trial['lastBlock']}: {trial['extrinsics']} extrinsics, "
        + (f"{len(differences)} would have a different result" if differences else "all would have the same result")
    )
    for difference in differences[:SHOWN]:
        change = f"{difference['before']} would be {difference['after']}"
        say(f"  block {difference['block']}, {difference['call']}: {change}")
    if len(differences) > SHOWN:
        say(f"  and {len(differences) - SHOWN} more: --json lists them all")
    before, after = int(trial["feesBefore"]), int(trial["feesAfter"])
    change = f"would {'rise' if after > before else 'fall'} by {show_amount(abs(after - before))}"
    say(f"Fees: {show_amount(before)}, {'unchanged' if before == after else change}")
    say(f"Storage entries that would differ: {_list(trial['entries'])}")


def _list(entries: dict[str, int]) -> str:
    return ", ".join(f"{name} ({count})" for name, count in entries.items()) or "nothing"
