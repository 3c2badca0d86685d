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
from solvent.runtime.pallets.tasks.stored_programs import UNUSED_BLOCKS
from solvent.runtime.pallets.workers import leases
from solvent.runtime.parameters import PARTS, PRESETS, TOKEN
from solvent.runtime.state import State

PAGE = Path(__file__).resolve().parents[2] / "docs" / "reference" / "parameters.md"
TEMPLATE = """\
<!-- python -m tests.support.parameters_page -->

# Parameters

This page lists the fees, stakes, deadlines and limits that a new network runs with.
[Concepts](../concepts.md) and the [glossary](glossary.md) explain the terms, \
and [Incentives](../design/incentives.md) the reasons for the fines, \
stakes and jackpots.

A network starts from a preset: `dev`, `testnet`, `canary` or `mainnet`.
Its genesis file can override a value, as in \
`"parameters": {{"blobs": {{"receipts": 2}}}}`, and \
[votes](../guides/governance.md) can change some later.
In the source code, the presets list the first release's values, \
and each runtime upgrade may change some.

The chain counts time in blocks. This page converts them to rounded times: on `testnet`, 300 blocks of 2 s are 10 min.
A real deadline is usually later than the table says. Most deadlines add time for the task's size, \
and the chain's clock for deadlines [can pause](../design/disputes.md#timeouts).
A development chain (`solvent dev`) makes blocks as it needs them, so its times can be shorter or longer.

The *replay's price* is the verifier's fee for the segments that its witness covers. \
A jackpot is a multiple of that price.
A witness covers only segments of at least two training steps. \
In a [full audit](../design/incentives.md#full-audits), it covers only a sample of them.

## By preset

`canary` has the values of `mainnet`, except that {canary}.

| parameter | meaning | `dev` | `testnet` | `mainnet` |
|---|---|---:|---:|---:|
{by_preset}

## In all presets

| parameter | meaning | value |
|---|---|---:|
{shared}

## Presence

If a worker [goes offline](../design/incentives.md#workers-that-go-offline), its lease expires and it gets no new jobs.
The times below hold on all presets but `dev`, which has no leases. No vote changes them.

Renewals take space in blocks, so a large network has each worker renew less often. \
Above a certain number of workers in a role, the durations below grow in proportion to the number of workers.
For example, a lease lasts 1 h with up to 450 solvers, and 2 h with 900.

| what | blocks | time | for networks of up to |
|---|---:|---:|---:|
{presence}

## Retention

The chain deletes a task's details, such as its audits, {retention:,} blocks after the task has ended. \
That is {retention_time} on `mainnet`.

A program that is stored for a task of [several programs](../design/disputes.md#several-step-programs) is deleted \
after {unused:,} blocks, a day on `mainnet`, unless a task names it.
Its deposit is `market.listing_fee`, plus {deposit_per_byte} for each MB. \
It is refunded with the submission, or when that time is over.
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
    Row("block.slot_milliseconds", "time between blocks (a slot)", show_in("s", 1000)),
    Row(
        "block.normal_share",
        "share of a block that ordinary transactions may fill; the rest is for urgent ones, such as moves in a dispute",
        PERCENT,
    ),
    Row("consensus.epoch_slots", "length of a session, after which validators can change their keys"),
    Row("consensus.era_sessions", "sessions per era, after which validators are elected again", NUMBER),
    Row("consensus.unbonding_eras", "eras until a validator can withdraw its stake", NUMBER),
    Row("consensus.maximum_validators", "most elected validators", NUMBER),
    Row("consensus.minimum_stake", "smallest validator stake", SOLV),
    Row("consensus.beacon_outputs", "blocks whose randomness is combined for a draw", NUMBER),
    Row("fees.existential_deposit", "smallest balance of an account", SOLV),
    Row("fees.treasury_share", "the treasury's share of transaction fees", PERCENT),
    Row("market.treasury_share", "protocol fee, on top of the workers' pay", PERCENT),
    Row("market.listing_fee", "fee for a task that is cancelled, expires or fails by a missed deadline", SOLV),
    Row("market.minimum_bond", "smallest bond of a worker", SOLV),
    Row("market.unbonding_blocks", "time until a worker can withdraw its bond"),
    Row("market.solver_lock", "a solver's smallest stake, as a multiple of the training and audit fees", RATIO),
    Row("market.verifier_lock", "a verifier's stake, as a multiple of its fee", RATIO),
    Row("market.catch_chance", "assumed chance that a verifier reports an error in a segment that it audits", PERCENT),
    Row("market.outside_gain", "assumed worth of a tampered model, as a share of the solver's fee", PERCENT),
    Row(
        "market.acceptance_penalty",
        "share of its fee that a drawn solver loses if it is late to accept or decline",
        PERCENT,
    ),
    Row("market.training_penalty", "share of its fee that a solver loses if its proof is late", PERCENT),
    Row(
        "market.silence_penalty", "share of its fee that a verifier loses if it is late to accept or to audit", PERCENT
    ),
    Row(
        "market.false_verdict_penalty",
        "share of its fee that a verifier loses if it is late to publish its witness, or to dispute a failed segment; "
        "in a full audit, a late witness costs the whole fee",
        PERCENT,
    ),
    Row("market.forced_rarity", "on average, one in this many passed audits has a forced error", NUMBER),
    Row("market.jackpot", "reward for finding a forced error, as a multiple of the replay's price", RATIO),
    Row("market.jackpot_share", "a task's payment into the pot, as a multiple of the replay's price", RATIO),
    Row("market.maximum_workers", "most workers in a role", NUMBER),
    Row("market.maximum_capacity", "most jobs of a worker in one role", NUMBER),
    Row(
        "market.maximum_attempts",
        "solvers that a task tries before it fails, without those that declined or left a training",
        NUMBER,
    ),
    Row("market.maximum_segments", "most segments of a task", NUMBER),
    Row("market.maximum_verifiers", "most verifiers of a task", NUMBER),
    Row("market.maximum_tolerance", "largest tolerance that a task may ask for (`--tau-max`)", RATIO),
    Row("market.noise_replays", "replays with rounding noise, for each audited segment of a tolerant task", NUMBER),
    Row("market.profile_limit", "share of its tolerance that a task's measured noise may use", PERCENT),
    Row("market.minimum_training_blocks", "shortest training deadline"),
    Row("market.maximum_training_blocks", "longest training deadline, or challenge window"),
    Row("market.pool_blocks", "a proof's longest wait for the verifier stake that its task requires"),
    Row("market.verifier_search_blocks", "twice the wait for a verifier with the full stake"),
    Row("market.acceptance_blocks", "a solver's time to accept a task"),
    Row("market.audit_acceptance_blocks", "a verifier's time to accept an audit"),
    Row("market.verdict_blocks", "a verifier's time to give its verdict"),
    Row(
        "market.dispute_opening_blocks",
        "a verifier's time to open its witness or a dispute; a week except on `dev`",
    ),
    Row(
        "market.accusation_blocks",
        "a solver's time to contest an accusation; a week except on `dev`",
    ),
    Row("market.challenge_blocks", "time to challenge a proof (the challenge window)"),
    Row("market.profile_blocks", "time to challenge a noise profile"),
    Row("market.reveal_blocks", "a whistleblower's time to reveal a bet"),
    Row("disputes.reveal_blocks", "a third party's time to reveal its challenge, and then for its moves"),
    Row("disputes.clock_blocks", "*the week*: how long a worker with a stake may be away"),
    Row("disputes.bond", "smallest bond of a dispute", SOLV),
    Row("blobs.committee", "most holders that are asked to store a placement", NUMBER),
    Row("blobs.receipts", "holders that must confirm a placement; with 0, validators store it", NUMBER),
    Row("blobs.price", "a holder's pay per MiB", SOLV),
    Row("blobs.maximum_bytes", "largest placement", show_in("GiB", 1 << 30)),
    Row("blobs.maximum_items", "most tensors in a placement", NUMBER),
    Row("blobs.answer_blocks", "the least time to answer a demand, if a day is shorter"),
    Row("blobs.challenge_blocks", "a holder's time to show that it has a file, by posting a piece of it"),
    Row("governance.launch_blocks", "interval at which the next public proposal becomes a referendum"),
    Row("governance.voting_blocks", "voting period of a referendum"),
    Row("governance.enactment_blocks", "delay until a referendum takes effect"),
    Row("governance.urgent_blocks", "voting period, and delay, of an urgent referendum"),
    Row("governance.term_blocks", "the council's term"),
    Row("governance.spend_blocks", "interval at which the treasury pays"),
    Row("governance.payment_bond", "bond of a treasury request, as a share of its amount", PERCENT),
    Row("governance.minimum_payment_bond", "smallest bond of a request for a treasury payment", SOLV),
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
        (
            "the lease of a worker that runs release 0.4.0 to 0.6.1; it takes a new one after each expiry",
            leases.LONG_LEASE_BLOCKS,
            leases.LONG_LEASE_BLOCKS // per_worker,
        ),
        (
            "the time between the renewals of a worker with jobs",
            leases.BUSY_BLOCKS,
            leases.BUSY_BLOCKS * leases.BUSY_RENEWALS_PER_BLOCK,
        ),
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
        unused=UNUSED_BLOCKS,
        deposit_per_byte=SOLV(1_000_000 * system.parameters(states["mainnet"]).fees.per_byte, states["mainnet"]),
        retention=RETENTION,
        retention_time=show_time(RETENTION, states["mainnet"]),
    )


if __name__ == "__main__":
    PAGE.write_text(render_page(), encoding="utf-8")
