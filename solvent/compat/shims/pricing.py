"""Pricing functions with their arguments of release 0.4.0."""

from __future__ import annotations

from collections.abc import Collection

from solvent.client import Client
from solvent.ml.submitter.launch.cost_cap import Cap
from solvent.ml.submitter.matching.market import Needs, find_needs
from solvent.ml.submitter.matching.verifier_pools import Pools
from solvent.ml.submitter.matching.worker_snapshot import take_worker_snapshot
from solvent.ml.submitter.pricing.audit_sizing import choose_cheapest_audit
from solvent.ml.submitter.run import Run
from solvent.ml.submitter.tasks.private_tasks import Allowlist
from solvent.ml.submitter.train_call.confirmation import confirm_price
from solvent.ml.training.bundle import Bundle
from solvent.runtime.pallets.tasks import NO_OPTIONS, Estimate, Options, TaskSpec


def needs_of(
    client: Client, bundle: Bundle, spec: TaskSpec, estimate: Estimate, options: Options = NO_OPTIONS
) -> Needs:
    """Return a submission's requirements, and how many of today's workers meet them."""
    pools = Pools(client, bundle, take_worker_snapshot(client), allowlist=None)
    return find_needs(client, bundle, spec, estimate, options, pools)


def choose_cheapest(
    client: Client, bundle: Bundle, alternatives: list[tuple[TaskSpec, Options]], among: Collection[bytes] | None
) -> tuple[TaskSpec, Options]:
    """Return the cheapest alternative that deters the value. Only workers ``among`` an allowlist count, if given."""
    pools = Pools(client, bundle, take_worker_snapshot(client), allowlist=among)
    return choose_cheapest_audit(client, bundle, alternatives, pools)


def agree(run: Run, most: int | None, chosen: Allowlist | None) -> None:
    """Show the price, and ask for confirmation unless ``most`` limits it. Raises as `confirm_price`."""
    confirm_price(run, Cap(max_fee=most), public_name="", allowlist=chosen)
