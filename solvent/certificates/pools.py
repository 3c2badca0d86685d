"""A task's pool, the verifiers that could be drawn for it, in words and as JSON, for estimates and certificates."""

from __future__ import annotations

from typing import Any

from solvent.amounts import show_amount
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import proofs, tasks

EXCLUDED = {
    "submitter": "the task's submitter",
    "role": "in another role, such as its solver",
    "replaced": "drawn, and then declined or replaced",
    "allowlist": "not on the allowlist",
    "price": "asking more than the price limit of {price_limit:,} nano-SOLV per gas",
    "paused": "absent",
    "version": "too old a runtime version",
    "footprint": "too little memory or disk",
    "window": "refusing a challenge window of {window:,} blocks",
    "speed": "below the minimum speed",
    "private": "refusing private tasks",
    "tolerant": "refusing tolerant tasks",
    "bond": "too small a bond for a stake of {stake} and its reserve",
    "stake_limit": "refusing a stake of {stake}",
    "changed": "changing their offer",
    "busy": "busy",
}
"""The words for each `tasks.Reason`."""


def is_narrow(pool: tasks.Pool) -> bool:
    """Return whether a pool has under half of all verifier stake."""
    return not pool.stake or 2 * pool.stake < pool.all_stake


def show_percent(parts: int) -> str:
    """Format parts per billion as a percentage with at most two decimals, rounded down."""
    whole, hundredths = divmod(parts * 10_000 // PARTS, 100)
    return f"{whole}.{hundredths:02}".rstrip("0").rstrip(".") + "%"


def describe_pool(
    pool: tasks.Pool, spec: tasks.TaskSpec, estimate: tasks.Estimate, is_upper_bound: bool = False
) -> str:
    """Say how many verifiers could be drawn, with what share of the stake, and which terms left the others out."""
    if not pool.all_stake:
        return "No verifier could be drawn: none is registered."
    noun = "verifier" if pool.all_verifiers == 1 else "verifiers"
    about = "About " if pool.sampled else ""
    if is_upper_bound:
        about = f"At most {about.lower()}"
    sentence = (
        f"{about}{pool.verifiers:,} of {pool.all_verifiers:,} {noun}, with {show_percent(pool.share)} of all "
        "verifier stake, could be drawn."
    )
    causes = []
    for exclusion in sorted(pool.exclusions, key=lambda exclusion: -exclusion.stake):
        # A later runtime may know more reasons. Its text is not shown, since a certificate is a stranger's file.
        words = EXCLUDED.get(exclusion.reason, "another reason").format(
            price_limit=spec.price_limit,
            window=estimate.challenge_blocks,
            stake=show_amount(estimate.verifier_lock, "up"),
        )
        share = show_percent(exclusion.stake * PARTS // pool.all_stake)
        causes.append(f"{exclusion.verifiers:,} with {share} ({words})")
    return f"{sentence} Left out: {'; '.join(causes)}." if causes else sentence


def describe_replaced(replaced: int) -> str:
    """Say that so many verifiers of a proof were replaced, and why that matters."""
    verifiers = "1 verifier that was" if replaced == 1 else f"{replaced:,} verifiers that were"
    return (
        f"{verifiers} drawn declined, fell silent, missed a deadline or lost a dispute. Each such draw is repeated, so "
        "colluding verifiers had a better chance than their share of the pool's stake."
    )


def render_pool(pool: tasks.Pool) -> dict[str, Any]:
    """Return a pool as JSON, with stakes as decimal strings of units. Certificates hold this layout, so it is fixed."""
    return {
        "verifiers": pool.verifiers,
        "stake": str(pool.stake),
        "all_verifiers": pool.all_verifiers,
        "all_stake": str(pool.all_stake),
        "sampled": pool.sampled,
        "exclusions": [
            {"reason": str(exclusion.reason), "verifiers": exclusion.verifiers, "stake": str(exclusion.stake)}
            for exclusion in pool.exclusions
        ],
    }


def render_drawn(drawn: proofs.DrawnPool, is_upper_bound: bool = False) -> dict[str, Any]:
    """Return the pool of a draw as JSON, with the stake that the task required of it. This layout is fixed, too."""
    return render_pool(drawn.pool) | {
        "required_stake": str(drawn.required),
        "waited_out": drawn.waited_out,
        "replaced": drawn.replaced,
        **({"upper_bound": True} if is_upper_bound else {}),
    }
