"""The demo's single-task scenarios, each with one kind of misbehaviour and the protocol's response.

A `Scenario` lists the initial workers, those that join once these have their jobs, the chain's parameters, and the
events that must occur. The narration is printed from the task's timeline, as the node's RPC reports it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from solvent.cli.demo.default_scenario import FinishedTask, finish, make_terms, submit, watch
from solvent.cli.demo.environment import (
    CHEAT,
    NAMES,
    PARTNER,
    SOLVER,
    SUBMITTER,
    VERIFIER,
    WHISTLEBLOWER,
    DemoEnvironment,
    ScenarioFailed,
    account,
)
from solvent.cli.output import Styled, show_amount
from solvent.client import Client
from solvent.following import timeline
from solvent.ml.submitter.tasks.snapshots import Snapshot
from solvent.ml.training.bundle import Bundle
from solvent.node.config import development_genesis
from solvent.runtime.crypto import derive_seed, to_ss58
from solvent.runtime.genesis import canonical_json
from solvent.runtime.market_parameters import PARTS
from solvent.runtime.pallets import balances, blobs, treasury, workers
from solvent.runtime.parameters import TOKEN

POT = 1_000 * TOKEN
AMOUNTS = ("bond", "share", "penalty", "amount", "solver_paid")
"""Fields of events that are money."""
LINES = {
    "tasks.Assigned": "{solver} is drawn to train.",
    "proofs.ProofRegistered": "{solver} posts a proof of {checkpoints} checkpoints.",
    "proofs.VerifierDrawn": "{verifier} is drawn to audit it.",
    "proofs.VerdictGiven": "{verifier} gives its verdict on segments {segments}. Failed: {failed}.",
    "proofs.WitnessOpened": "{verifier} reveals its witness, a state root from inside these segments.",
    "proofs.WindowOpened": "The challenge window opens.",
    "proofs.VerifierReplaced": "{verifier} is replaced: it {reason}.",
    "proofs.ProofVoided": "The proof of {solver} is refuted. Its stake pays {share} each to: {challengers}.",
    "proofs.VerifierRefuted": "The reports of {verifier} are refuted. Its stake pays {share} each to: {challengers}.",
    "jackpot.WitnessCommitted": "{account} computed a different witness, and commits to it with a bond of {bond}.",
    "jackpot.WitnessExposed": "{verifier} reveals its secret. Was its error forced? {forced}.",
    "jackpot.WitnessRevealed": "{account} reveals its witness. Does the verifier agree with it? {agrees}.",
    "jackpot.WitnessStood": "The witness stands. The jackpot pool pays {share} each to: {winners}.",
    "disputes.CommitmentMade": "{challenger} commits to a hidden challenge, with a bond of {bond}.",
    "disputes.DisputeOpened": "{challenger} disputes segment {segment} with {defender}.",
    "disputes.DisputeDecided": "The chain decides for the {winner} ({reason}).",
    "disputes.StateDemanded": "{demander} cannot get the checkpoint before segment {segment}, and demands it.",
    "disputes.StateWithheld": "{solver} does not provide it.",
    "reports.SegmentReported": "{verifier} replays segment {segment}: relative error {distance}, limit {threshold}.",
    "reports.ReportContested": "{challenger} disputes the report of {verifier} on segment {segment}.",
    "reports.AccusationStood": "Nobody has refuted {verifier}: {solver} did not train segment {segment}.",
    "workers.Slashed": "{account} loses {amount} of its stake as {role}.",
    "tasks.Settled": "The task settles: {solver} receives {solver_paid}.",
}
"""Event -> its line of narration, formatted with the event's fields."""


@dataclass(frozen=True)
class Actor:
    """A worker in a scenario: its process name, role, secret URI and options."""

    name: str
    role: str
    suri: str
    options: tuple[str, ...] = ()


@dataclass(frozen=True)
class Scenario:
    """One scenario. ``wanted`` lists the required events and fields; the ``later`` workers join to settle the task."""

    opening: str
    cast: tuple[Actor, ...]
    wanted: tuple[tuple[str, Mapping[str, Any]], ...]
    later: tuple[Actor, ...] = ()
    parameters: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    holder: str = ""
    """The secret URI of the storage provider, if the scenario needs one."""
    precision: str = ""
    """The precision of the solver's matmuls, for a tolerant task."""
    segments: int = 10
    audits: int = 1024
    """The most segments that are audited; by default all."""


HONEST_SOLVER, HONEST_VERIFIER = Actor("solver", "solver", SOLVER), Actor("verifier", "verifier", VERIFIER)
WATCHER = Actor("whistleblower", "whistleblower", WHISTLEBLOWER)
SCENARIOS = {
    "jackpot": Scenario(
        "Everybody is honest. But on this chain every verifier, instead of one in twenty, must post a false witness "
        "once. This forced error gives whistleblowers something to find, and the jackpot pays for it.",
        (HONEST_SOLVER, HONEST_VERIFIER, WATCHER),
        (("jackpot.WitnessExposed", {"forced": True}), ("jackpot.WitnessStood", {"winners": [WHISTLEBLOWER]})),
        parameters={"market": {"forced_rarity": 1}},
    ),
    "lying-verifier": Scenario(
        "The solver is honest, but the only verifier on the market will dispute a correct segment.",
        (HONEST_SOLVER, Actor("liar", "verifier", PARTNER, ("--strategy", "accuse"))),
        (
            ("disputes.DisputeDecided", {"winner": "defender", "challenger": PARTNER}),
            ("workers.Slashed", {"account": PARTNER}),
        ),
        later=(HONEST_VERIFIER,),
    ),
    "withheld": Scenario(
        "The only solver on the market trains correctly, but withholds its checkpoints, so nobody can audit it.",
        (Actor("cheat", "solver", CHEAT, ("--strategy", "withhold")), HONEST_VERIFIER),
        (("disputes.StateWithheld", {"solver": CHEAT}), ("workers.Slashed", {"account": CHEAT})),
        later=(HONEST_SOLVER,),
        parameters={"blobs": {"receipts": 1, "answer_blocks": 20}, "disputes": {"clock_blocks": 20}},
        holder="//Charlie",
        # A verifier needs a checkpoint only after a gap between its segments. Such a draw nearly always has one.
        segments=40,
        audits=5,
    ),
    "collusion": Scenario(
        "Eve falsifies one multiplication. Dave, the only verifier on the market, passes her proofs without "
        "replaying them.",
        (
            Actor("cheat", "solver", CHEAT, ("--strategy", "corrupt")),
            Actor("accomplice", "verifier", PARTNER, ("--strategy", "accomplice", "--accomplice-of", CHEAT)),
            WATCHER,
        ),
        (
            ("disputes.DisputeDecided", {"winner": "challenger", "challenger": WHISTLEBLOWER}),
            ("workers.Slashed", {"account": CHEAT}),
            ("workers.Slashed", {"account": PARTNER}),
        ),
        later=(HONEST_SOLVER, HONEST_VERIFIER),
        parameters={"disputes": {"clock_blocks": 90}},  # Dave has replayed nothing, so he cannot defend his pass
    ),
    "tolerance": Scenario(
        "This task may be trained with ordinary PyTorch kernels in bf16, so a replay will not match bit for bit. Eve "
        "skips a segment, and hopes that it passes for rounding error.",
        (Actor("cheat", "solver", CHEAT, ("--strategy", "skip")), HONEST_VERIFIER),
        (
            ("reports.AccusationStood", {"solver": CHEAT, "verifier": VERIFIER}),
            ("workers.Slashed", {"account": CHEAT}),
            ("reports.SegmentReported", {"passed": True}),
        ),
        later=(HONEST_SOLVER,),
        parameters={"market": {"accusation_blocks": 10}},
        precision="bf16",
    ),
}


def write_genesis(folder: Path, scenario: Scenario) -> Path:
    """Write the chain's genesis file."""
    path = folder / "genesis.json"
    path.write_text(canonical_json({**development_genesis(), "parameters": scenario.parameters}), encoding="utf-8")
    return path


def node_options(folder: Path, scenario: Scenario) -> tuple[str, ...]:
    """Return the options that start a scenario's chain."""
    return (
        "--chain",
        str(write_genesis(folder, scenario)),
        *(("--holder", scenario.holder) if scenario.holder else ()),
    )


class TimelineNarrator:
    """Narrates a task's timeline as it grows. Mutable."""

    def __init__(self, demo: DemoEnvironment, client: Client, task: bytes) -> None:
        self.entries: list[dict[str, Any]] = []
        self._stage = demo
        self._client = client
        self._task = task

    def go_on(self) -> None:
        """Print the new entries."""
        entries = list(timeline(self._client, self._task))
        for entry in entries[len(self.entries) :]:
            self.entries.append(entry)
            line = LINES.get(f"{entry['pallet']}.{entry['name']}")
            if line is not None and entry["fields"].get("winners") != []:
                text = line.format_map({name: format_field(name, value) for name, value in entry["fields"].items()})
                self._stage.printer.narrate((Styled(f"block {int(entry['block'], 16):>4}", "dim"), f"  {text}"))

    def holds(self, event: str, fields: Mapping[str, Any]) -> bool:
        """Return whether an event happened with these fields; keys stand for their accounts."""
        pallet, name = event.split(".")
        wanted = {key: _account_json(value) for key, value in fields.items()}
        occurrences = (entry["fields"] for entry in self.entries if (entry["pallet"], entry["name"]) == (pallet, name))
        return any(all(entry[key] == value for key, value in wanted.items()) for entry in occurrences)


def _account_json(value: Any) -> Any:
    """A key as the node shows its account."""
    if isinstance(value, list):
        return [_account_json(item) for item in value]
    return to_ss58(account(value)) if isinstance(value, str) and value.startswith("//") else value


def format_field(name: str, value: Any) -> str:
    """Format an event's field for the narration."""
    known = {to_ss58(key): who for key, who in NAMES.items()}
    if isinstance(value, list):
        return format_range(value) or ", ".join(format_field(name, item) for item in value) or "none"
    if isinstance(value, bool):
        return "Yes" if value else "No"
    if name in ("distance", "threshold"):
        return f"{100 * int(value) / PARTS:.3g} %"
    if name in AMOUNTS:
        return show_amount(int(value))
    return known.get(str(value), str(value).replace("_", " "))


def format_range(values: list[Any]) -> str:
    """Format consecutive numbers as "first to last". Returns an empty string for other lists."""
    if len(values) < 3 or not all(isinstance(value, str) and value.isdecimal() for value in values):
        return ""
    first = int(values[0])
    last = int(values[-1])
    return f"{first} to {last}" if [int(value) for value in values] == list(range(first, last + 1)) else ""


def play(
    demo: DemoEnvironment, client: Client, bundle: Bundle, scenario: Scenario
) -> tuple[FinishedTask, TimelineNarrator]:
    """Run a scenario to its end. Raises `ScenarioFailed` unless the chain shows all of its required events."""
    demo.printer.narrate(scenario.opening)
    fill_pot(client)
    if scenario.holder:
        demo.wait("a holder registers", lambda: client.read(blobs.HOLDERS, account(scenario.holder)) is not None)
    name, _, _ = submit(client, bundle, make_terms(bundle, scenario.audits, scenario.segments, scenario.precision))
    chronicle = TimelineNarrator(demo, client, name)

    def on_change(snapshot: Snapshot) -> None:
        chronicle.go_on()
        for actor in scenario.later:
            if actor.name not in demo.family.children and is_taken(scenario.cast, actor.role, snapshot):
                demo.start_worker(actor.name, actor.role, actor.suri, *actor.options)

    task = watch(demo, client, name, "task", on_change)
    chronicle.go_on()
    for event, fields in scenario.wanted:
        if not chronicle.holds(event, fields):
            raise ScenarioFailed(f"the task settled without {event} {json.dumps(dict(fields))}")
    return finish(demo, client, bundle, name, task, "model.safetensors"), chronicle


def fill_pot(client: Client) -> None:
    """Fund the jackpot pool, which is empty on a new chain until tasks settle."""
    outcome = client.submit_and_wait(derive_seed(SUBMITTER), "balances", balances.Transfer(treasury.POT, POT))
    if not outcome.ok:
        raise ScenarioFailed(f"the jackpot pool was not funded: {outcome.error}")


def is_taken(cast: Sequence[Actor], role: str, snapshot: Snapshot) -> bool:
    """Return whether an initial worker of this role has got its job, so that a later one cannot take it."""
    first = [account(actor.suri) for actor in cast if actor.role == role]
    if role == workers.SOLVER:
        return snapshot.task.solver in first and snapshot.task.status != "assigned"
    return snapshot.board is not None and any(audit.verifier in first for audit in snapshot.board.audits)
