"""End-to-end check of governance: pass a treasury payment and a runtime upgrade on a network of containers.

Every step is a command from ``docs/guides/governance.md``, run in the full node's container. The results are read from
each node separately: the payment, the runtime version, and that all nodes continue under it.
"""

from __future__ import annotations

import json
from functools import partial
from typing import Any

from solvent.bench.network.cluster import FULL, NODES
from solvent.bench.network.cluster_docker import (
    call_inside,
    compose,
    have_all_authored,
    require,
    running_containers,
    wait,
)
from solvent.bench.report import Progress, Report, Table, silent
from solvent.runtime.pallets import system
from solvent.runtime.parameters import TOKEN

PAID = "//Newcomer"
"""An account without money."""
AMOUNT = 50
BALLOT = 700_000
"""SOLV that reach the quorum of a test network."""
PAYMENT, UPGRADE = 0, 1
"""Numbers of the two referenda: of equal proposals, the older one is put to the vote first."""


class Voting:
    """The network as its users see it: they run commands, and query nodes."""

    def run_command(self, *arguments: str) -> str:
        """Run a command, and return its output."""
        return compose("exec", "-T", FULL, "solvent", *arguments)

    def call(self, node: str, method: str, *parameters: Any) -> Any:
        """Return a node's response to a JSON-RPC call."""
        return call_inside(compose, node, method, *parameters)


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Run the whole scenario once, in a quarter of an hour. ``quick`` has no effect."""
    with running_containers(progress):
        return vote(Voting(), progress)


def vote(network: Voting, progress: Progress) -> Report:
    """Propose, vote and wait for both results. Raises `ClusterError` at the first failed check."""
    seen: list[tuple[int, str]] = []

    def height(node: str) -> int:
        header = network.call(node, "chain_getHeader", network.call(node, "chain_getFinalizedHead"))
        return int(header["number"], 16)

    def note(what: str) -> None:
        seen.append((height(FULL), what))
        progress(f"  block {seen[-1][0]}: {what}")

    def is_held(number: int) -> bool:
        referendum = network.call(FULL, "governance_referendum", number)
        return bool(referendum) and referendum["status"] == "voting"

    wait("a first block is final", lambda: height(FULL) >= 1)
    treasury = network.call(FULL, "governance_treasury")["account"]
    paid = json.loads(network.run_command("query", "balance", PAID, "--json"))["account"]
    network.run_command("tx", "transfer", str(2 * AMOUNT), "--to", treasury, "--from", "//Alice")
    purpose = "a course for newcomers"
    network.run_command("gov", "propose", "pay", str(AMOUNT), "--to", PAID, "--for", purpose, "--from", "//Alice")
    network.run_command("gov", "propose", "upgrade", str(system.REHEARSAL), "--from", "//Bob")
    note(f"a payment of {AMOUNT} SOLV and runtime version {system.REHEARSAL} are proposed")
    for number in (PAYMENT, UPGRADE):
        wait(f"referendum {number} is open for voting", partial(is_held, number))
        network.run_command("gov", "vote", str(number), "yes", str(BALLOT), "--from", "//Charlie")
        note(f"referendum {number} is voted for")

    def is_paid(node: str) -> bool:
        return int(network.call(node, "explorer_account", paid)["free"]) == AMOUNT * TOKEN

    wait("every node knows of the payment", lambda: all(map(is_paid, NODES)))
    note(f"all {len(NODES)} nodes report that {PAID} has {AMOUNT} SOLV")

    def is_enacted(node: str) -> bool:
        is_decided = network.call(node, "governance_referendum", UPGRADE)["status"] == "enacted"
        return is_decided and not network.call(node, "system_rules")["upgrades"]

    wait("every node has enacted the upgrade", lambda: all(map(is_enacted, NODES)))
    begun = max(map(height, NODES))
    note("all nodes have enacted the upgrade")
    wait("every validator makes blocks that are final", lambda: have_all_authored(network.call, begun))
    wait("every node follows", lambda: min(map(height, NODES)) > begun)
    hashes = {network.call(node, "chain_getBlockHash", begun + 1) for node in NODES}
    require(len(hashes) == 1, f"the nodes disagree on block {begun + 1}: {hashes}")
    note("every validator has authored finalized blocks since the upgrade, and all nodes agree")
    table = Table("Referenda in containers", (">final block", "seen"), tuple((str(at), what) for at, what in seen))
    return Report("referendum", {"seen": [list(observation) for observation in seen]}, (table,))
