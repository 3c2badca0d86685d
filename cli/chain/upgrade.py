"""``solvent upgrade``: which rules a chain runs, which are to come, and what the next ones would change."""

from __future__ import annotations

import shutil
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import click

from solvent.chain.copying import copy_database
from solvent.chain.db import Database
from solvent.chain.ledger import Ledger
from solvent.chain.slots import is_primary
from solvent.chain.store import Store
from solvent.chain.trial import BlockTrial, next_version, recent_blocks, try_block, try_migration
from solvent.cli.chains import chain_options, data_of, miss_chain, progress_bar
from solvent.cli.options import NODE_URL
from solvent.cli.output import fail, format_amount, print_json, say
from solvent.client import Client
from solvent.node.config import DEVELOPMENT_WINDOW
from solvent.runtime.errors import SolventError
from solvent.runtime.releases.versions import advise, describe_version, is_released

SHOWN = 10


@click.command(name="upgrade")
@click.option("--try", "is_trial", is_flag=True, help="Run the next rules on a copy of a node's data.")
@click.option("--blocks", default=200, show_default=True, type=click.IntRange(1), help="Last blocks to try them on.")
@click.option(
    "--keep",
    type=click.Path(file_okay=False, path_type=Path),
    help="Keep the copy here, for solvent dev to go on.",
)
@chain_options
@NODE_URL
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def command(
    is_trial: bool, blocks: int, keep: Path | None, chain: str | None, base_path: Path | None, url: str, as_json: bool
) -> None:
    """Tell which rules a chain runs, which are to come, and who is ready for them.

    With --try, execute the last blocks again under the next rules and show what would change: on a copy, so the node
    may be running, and nothing happens to its data.

    \b
    solvent upgrade --url http://127.0.0.1:9944       what a running node knows
    solvent upgrade --try --base-path DIR             what the next rules would change
    solvent upgrade --try --keep COPY --base-path DIR   and go on under them: solvent dev --base-path COPY
    """
    if not is_trial:
        if keep is not None:
            raise click.UsageError("--keep goes with --try")
        if base_path is not None:
            click.echo(f"--base-path counts only with --try; asking the node at {url}", err=True)
        with Client(url, patience=2.0) as client:
            show_rules(client.call("system_rules"), as_json)
        return
    folder = data_of(chain, base_path)
    if not (folder / "db" / "CURRENT").is_file():
        miss_chain(folder)
    if keep is not None and keep.exists():
        fail(f"{keep} exists already; choose another name, or remove it first")
    try:
        if keep is not None:
            trial = try_rules(folder, keep, blocks, is_kept=True)
            show_trial(trial, as_json)
            if not as_json:
                option = "" if trial["isReleased"] else " --draft-runtime"
                say(f"To continue the copy under that runtime: solvent{option} dev --base-path {keep}")
            return
        with tempfile.TemporaryDirectory(prefix=".solvent-trial-", dir=folder, ignore_cleanup_errors=True) as copy:
            show_trial(try_rules(folder, Path(copy), blocks, is_kept=False), as_json)
    except (SolventError, OSError) as error:
        fail(str(error))


def show_rules(rules: dict[str, Any], as_json: bool) -> None:
    """What `system_rules` answers."""
    if as_json:
        print_json(rules)
        return
    say(f"Rules    {describe_version(rules['version'])}")
    if rules["isReleased"]:
        say(f"Release  has those up to version {rules['newest']}")
    for upgrade in rules["upgrades"]:
        lacking = "" if upgrade["isKnown"] else f"; {advise(upgrade['version'])} before"
        say(f"To come  {describe_version(upgrade['version'])} from block {int(upgrade['height'], 16)} on{lacking}")
        if int(upgrade["totalStake"]):
            share = 100 * int(upgrade["readyStake"]) // int(upgrade["totalStake"])
            say(f"Ready    {share}% of the stake")


def try_rules(folder: Path, copy: Path, count: int, is_kept: bool) -> dict[str, Any]:
    """Copy a node's chain, and execute its last blocks under the next rules."""
    copy_database(folder / "db", copy / "db")
    if is_kept and (folder / "blobs").is_dir():
        shutil.copytree(folder / "blobs", copy / "blobs")
    with Database(copy / "db", create=False) as database, progress_bar() as bar:
        store = Store(database, DEVELOPMENT_WINDOW)
        ledger = Ledger(store, is_primary)
        version = next_version(ledger)
        migrated = try_migration(ledger)
        hashes = recent_blocks(ledger, count)
        trials = [try_block(ledger, hash_, version) for hash_ in bar.track(hashes, description="Trying")]
        if is_kept and not is_released(version):
            store.allow_draft(version)
        return describe(ledger.head_number, version, migrated, trials)


def describe(head: int, version: int, migrated: Counter[str], trials: list[BlockTrial]) -> dict[str, Any]:
    """A trial as JSON."""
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
                "block": one.block,
                "position": one.position,
                "call": one.call,
                "before": one.before,
                "after": one.after,
            }
            for trial in trials
            for one in trial.differences
        ],
        "feesBefore": str(sum(trial.fee_before for trial in trials)),
        "feesAfter": str(sum(trial.fee_after for trial in trials)),
        "entries": dict(sorted(entries.items())),
    }


def show_trial(trial: dict[str, Any], as_json: bool) -> None:
    """A trial for people."""
    if as_json:
        print_json(trial)
        return
    say(f"Runtime {describe_version(trial['version'])}")
    say(f"The upgrade itself changes {_list(trial['migrated'])}")
    if trial["lastBlock"] < trial["firstBlock"]:
        say("No block can be tried: there is none yet whose parent's state is kept")
        return
    differences = trial["differences"]
    say(
        f"Blocks {trial['firstBlock']} to {trial['lastBlock']}: {trial['extrinsics']} extrinsics, "
        + (f"{len(differences)} would end otherwise" if differences else "all would end as they did")
    )
    for one in differences[:SHOWN]:
        say(f"  block {one['block']}, {one['call']}: {one['before']} would be {one['after']}")
    if len(differences) > SHOWN:
        say(f"  and {len(differences) - SHOWN} more: --json lists them all")
    before, after = int(trial["feesBefore"]), int(trial["feesAfter"])
    say(f"Fees: {format_amount(before)}" + (", unchanged" if before == after else f" would be {format_amount(after)}"))
    say(f"Entries of the state that blocks would leave otherwise: {_list(trial['entries'])}")


def _list(entries: dict[str, int]) -> str:
    return ", ".join(f"{name} ({count})" for name, count in entries.items()) or "nothing"
