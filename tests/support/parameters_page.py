"""The generator of docs/reference/parameters.md: ``python -m tests.support.parameters_page``.

The presets' constants are those of the first release, since genesis hashes follow from them, and migrations change
several. So the values are read from each preset's genesis state, after its upgrade to the current runtime.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from solvent.bench.market.harness.rules import Rules
from solvent.runtime.pallets import governance, system
from solvent.runtime.pallets.tasks.storage import RETENTION
from solvent.runtime.pallets.workers import leases
from solvent.runtime.parameters import PARTS, PRESETS, TOKEN
from solvent.runtime.state import State

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference" / "parameters.md"
TEMPLATE = """\
<!-- python -m tests.support.parameters_page -->

# Parameters

These are the values that a new network runs with. Some differ from the constants in `runtime/`, because migrations \
change them.
A genesis file can set its own, as in `"parameters": {{"blobs": {{"receipts": 2}}}}`, and \
[votes](../guides/governance.md) can change some.

Times are blocks multiplied by the slot, and rounded. Most deadlines add time for the task's size, and their clock \
[can pause](../design/disputes.md#timeouts).
A development chain makes blocks faster or slower as it needs.

## By preset

`canary` is `mainnet`, except that {canary}.

| parameter | meaning | `dev` | `testnet` | `mainnet` |
|---|---|---:|---:|---:|
{by_preset}

## In all presets

| parameter | meaning | value |
|---|---|---:|
{shared}

[Incentives](../design/incentives.md) explains the fines, stakes and jackpots.

## Presence

These are runtime version 7's least times for \
[workers that go offline](../design/incentives.md#workers-that-go-offline), \
on all presets but `dev`. No vote changes them.

| what | blocks | time | longer with more than |
|---|---:|---:|---:|
{presence}

## Retention

The chain prunes a task's details {retention:,} blocks after it has ended, which is {retention_time} on `mainnet`.
"""
COLUMNS = ("dev", "testnet", "mainnet")
Show = Callable[[int, State], str]


def show_time(blocks: int, state: State) -> str:
    seconds = blocks * system.parameters(state).block.slot_milliseconds / 1000
    for unit, length in (("days", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= length:
            return f"{round(seconds / length, 1):g} {unit}"
    return f"{seconds:g} s"


def show_in(unit: str, size: int) -> Show:
    return lambda value, _: f"{value / size:,g} {unit}".strip()


NUMBER = show_in("", 1)
SOLV = show_in("SOLV", TOKEN)
RATIO = show_in("", PARTS)
PERCENT = show_in("%", PARTS // 100)


class Row(NamedTuple):
    name: str
    meaning: str
    show: Show = show_time

    def read(self, state: State) -> str:
        group, field = self.name.split(".")
        record = governance.parameters(state) if group == "governance" else getattr(system.parameters(state), group)
        return self.show(getattr(record, field), state)


ROWS = (
    Row("block.slot_milliseconds", "a slot", show_in("s", 1000)),
    Row("block.normal_share", "unreserved block space", PERCENT),
    Row("consensus.epoch_slots", "a session"),
    Row("consensus.era_sessions", "sessions per era", NUMBER),
    Row("consensus.unbonding_eras", "eras to unbond a validator's stake", NUMBER),
    Row("consensus.maximum_validators", "elected validators", NUMBER),
    Row("consensus.minimum_stake", "smallest validator stake", SOLV),
    Row("consensus.beacon_outputs", "blocks per beacon", NUMBER),
    Row("fees.existential_deposit", "smallest balance", SOLV),
    Row("fees.treasury_share", "the treasury's share of transaction fees", PERCENT),
    Row("market.treasury_share", "protocol fee on tasks", PERCENT),
    Row("market.listing_fee", "listing fee", SOLV),
    Row("market.minimum_bond", "smallest worker bond", SOLV),
    Row("market.unbonding_blocks", "withdrawing that bond"),
    Row("market.solver_lock", "smallest solver stake, in fees", RATIO),
    Row("market.verifier_lock", "verifier stake, in fees", RATIO),
    Row("market.catch_chance", "assumed verifier reliability", PERCENT),
    Row("market.outside_gain", "assumed gain from tampering", PERCENT),
    Row("market.acceptance_penalty", "fine for unanswered tasks", PERCENT),
    Row("market.training_penalty", "fine for missed proofs", PERCENT),
    Row("market.silence_penalty", "fine for missed audits", PERCENT),
    Row("market.false_verdict_penalty", "fine for abandoned verdicts", PERCENT),
    Row("market.forced_rarity", "audits per forced error", NUMBER),
    Row("market.jackpot", "jackpot, in replays", RATIO),
    Row("market.jackpot_share", "pot's fee, in replays", RATIO),
    Row("market.maximum_workers", "workers per role", NUMBER),
    Row("market.maximum_capacity", "a worker's jobs per role", NUMBER),
    Row("market.maximum_attempts", "solvers that a task tries", NUMBER),
    Row("market.maximum_segments", "segments of a task", NUMBER),
    Row("market.maximum_verifiers", "verifiers of a task", NUMBER),
    Row("market.maximum_tolerance", "largest `--tau-max`", RATIO),
    Row("market.noise_replays", "noisy replays per segment", NUMBER),
    Row("market.profile_limit", "a profile's noise limit", PERCENT),
    Row("market.minimum_training_blocks", "shortest training deadline"),
    Row("market.maximum_training_blocks", "longest deadline or window"),
    Row("market.pool_blocks", "waiting for workers"),
    Row("market.verifier_search_blocks", "searching for verifiers"),
    Row("market.acceptance_blocks", "accepting a task"),
    Row("market.audit_acceptance_blocks", "accepting an audit"),
    Row("market.verdict_blocks", "giving a verdict"),
    Row("market.dispute_opening_blocks", "opening a witness or dispute"),
    Row("market.accusation_blocks", "contesting a report"),
    Row("market.challenge_blocks", "challenge window"),
    Row("market.profile_blocks", "challenging a profile"),
    Row("market.reveal_blocks", "revealing a bet"),
    Row("disputes.reveal_blocks", "revealing a challenge"),
    Row("disputes.clock_blocks", "one party's moves"),
    Row("disputes.bond", "smallest dispute bond", SOLV),
    Row("blobs.committee", "holders per placement", NUMBER),
    Row("blobs.receipts", "holders that must sign", NUMBER),
    Row("blobs.price", "holder's pay per MiB", SOLV),
    Row("blobs.maximum_bytes", "size of a placement", show_in("GiB", 1 << 30)),
    Row("blobs.maximum_items", "tensors in a placement", NUMBER),
    Row("blobs.answer_blocks", "answering a demand"),
    Row("blobs.challenge_blocks", "posting a chunk"),
    Row("governance.launch_blocks", "launch period"),
    Row("governance.voting_blocks", "voting"),
    Row("governance.enactment_blocks", "enactment delay"),
    Row("governance.urgent_blocks", "either, if urgent"),
    Row("governance.term_blocks", "council term"),
    Row("governance.spend_blocks", "spend period"),
    Row("governance.payment_bond", "bond of a treasury request", PERCENT),
    Row("governance.minimum_payment_bond", "smallest bond of a treasury request", SOLV),
)


def build_states() -> dict[str, State]:
    return {preset: Rules.of(system.RULES_VERSION).genesis(preset, {}) for preset in PRESETS}


def list_differences(state: State, other: State) -> Iterator[str]:
    for row in ROWS:
        if row.read(state) != row.read(other):
            yield f"`{row.name}` is {row.read(state)}"


def list_presence_rows(state: State) -> Iterator[str]:
    per_worker = leases.LEASE_BLOCKS_PER_WORKER
    for meaning, blocks, registered in (
        ("a lease", leases.LEASE_BLOCKS, leases.LEASE_BLOCKS // per_worker),
        ("a lease, if the worker sends no renewals", leases.LONG_LEASE_BLOCKS, leases.LONG_LEASE_BLOCKS // per_worker),
        ("between renewals, with jobs", leases.BUSY_BLOCKS, leases.BUSY_BLOCKS * leases.BUSY_RENEWALS_PER_BLOCK),
    ):
        yield f"| {meaning} | {blocks:,} | {show_time(blocks, state)} | {registered:,} workers in the role |"


def render_page() -> str:
    states = build_states()
    by_preset = []
    shared = []
    for row in ROWS:
        values = [row.read(states[preset]) for preset in COLUMNS]
        if len(set(values)) == 1:
            shared.append(f"| `{row.name}` | {row.meaning} | {values[0]} |")
        else:
            by_preset.append(f"| `{row.name}` | {row.meaning} | {' | '.join(values)} |")
    return TEMPLATE.format(
        canary=", and ".join(list_differences(states["canary"], states["mainnet"])),
        by_preset="\n".join(by_preset),
        shared="\n".join(shared),
        presence="\n".join(list_presence_rows(states["mainnet"])),
        retention=RETENTION,
        retention_time=show_time(RETENTION, states["mainnet"]),
    )


if __name__ == "__main__":
    PAGE.write_text(render_page(), encoding="utf-8")
