"""How many tasks a `mainnet` settles per block, and how long its blocks take to import, by the number of workers.

One node authors blocks from its pool. Another imports them on its own database, verifying every signature and updating
the state tree. Submitters offer more tasks than the chain can take, holders sign for all data, and a tenth of the stake
qualifies for each draw. Workers answer in the next block with made-up roots, so only the chain limits the rate. The
challenge window is shortened; all other parameters are the preset's.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from hashlib import sha512
from itertools import product
from typing import Any

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.market.harness.rules import VALIDATOR_STAKE, VALIDATORS, Rules, build_call
from solvent.bench.market.harness.tasks import PRICE, SHAPE, TaskTerms, build_order, build_task
from solvent.bench.network.transfers import Node, import_all, open_node
from solvent.bench.report import Progress, Report, Table, percentile, silent
from solvent.chain.author import BlockBuilder
from solvent.node.keystore import SeedSigner
from solvent.runtime import registry
from solvent.runtime.block import IMMORTAL, BeaconOutput, Slot, sign_extrinsic
from solvent.runtime.codec import Record, encode
from solvent.runtime.commitments import state_tree
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import blobs, disputes, proofs, system, tasks, workers
from solvent.runtime.parameters import MAINNET, TOKEN
from solvent.runtime.releases.versions import describe_version, newest_version
from solvent.runtime.state import State
from solvent.runtime.trees import hash_tagged

OFFERED = 6
"""Tasks submitted in each block."""
TERMS = TaskTerms(segments=100, fee=10 * TOKEN, training_blocks=1_000)
HOLDERS, SUBMITTERS = 100, [f"//submitter{number}" for number in range(20)]
BOND = 100_000 * TOKEN
WINDOW = 20
SECRET, WITNESSES = bytes(32), (bytes([1]) * 32, bytes([2]) * 32)
BUDGET_MS = MAINNET.block.slot_milliseconds / 4


@cache
def _checkpoints() -> tuple[bytes, ...]:
    """Return made-up state roots. The last is that of a model whose only tensor has the root `SECRET`."""
    made_up = (hash_tagged(b"solvent:bench", encode(number)) for number in range(TERMS.segments))
    return (*made_up, state_tree([("w", "f32", SHAPE, SECRET)]).root)


class LoadedChain:
    """An author and an importer, and the accounts that send to them. Mutable."""

    def __init__(self, author: Node, importer: Node, names: list[str]) -> None:
        self.author, self.importer = author, importer
        self.names = {account(name): name for name in names}
        self.nonces = Counter[str]()
        self.import_ms: list[float] = []
        """CPU time that each block took to import."""

    def send(self, who: str, args: Record) -> None:
        ledger = self.author.ledger
        genesis, nonce = ledger.genesis_hash, self.nonces[who]
        signed = sign_extrinsic(
            secret_key_of(who), build_call(args), nonce, 0, IMMORTAL, genesis, genesis, system.SPEC_VERSION
        )
        self.author.pool.submit(encode(signed), ledger.head_number, 0.0)
        self.nonces[who] += 1

    def step(self) -> list[Any]:
        """Author and import one block. Returns its events."""
        ledger, signer = self.author.ledger, SeedSigner(secret_key_of(f"{VALIDATORS[0]}//session"))
        slot = ledger.head_number + 1
        output, now = BeaconOutput(sha512(encode(slot)).digest(), bytes(80)), slot * MAINNET.block.slot_milliseconds
        builder = BlockBuilder(ledger, self.author.pool, Slot(slot, signer.public), now, 0.0, output)
        while builder.step():
            pass
        layer = builder.finish(signer)
        assert not layer.defects, layer.defects
        self.author.dispatch(ledger.on_executed(layer, finalize=True))
        start = time.thread_time()
        import_all(self.importer, [layer.block], None)
        self.import_ms.append(1000 * (time.thread_time() - start))
        return [registry.decode_event(event) for event in system.EVENTS.get(ledger.state())]

    def flush(self) -> None:
        """Make blocks until the pool is empty. Every call must succeed."""
        while len(self.author.pool):
            failed = [event for event in self.step() if isinstance(event, system.ExtrinsicFailed)]
            assert not failed, failed[0]


def answers(event: Record) -> Iterator[tuple[bytes, Record]]:
    """Return the calls that honest workers and holders owe after an event, with their accounts."""
    if isinstance(event, blobs.storage.CommitteeDrawn):
        yield from ((holder, blobs.SignReceipt(event.placement)) for holder in event.committee)
    elif isinstance(event, tasks.Assigned):
        yield event.solver, tasks.Accept(event.task)
    elif isinstance(event, tasks.Accepted):
        yield event.solver, proofs.RegisterProof(event.task, _checkpoints(), (), SECRET)
    elif isinstance(event, proofs.ProofRegistered):
        yield event.solver, disputes.PlaceState(event.task, event.checkpoints, (SECRET,))
    elif isinstance(event, proofs.VerifierDrawn):
        bound = (SECRET, event.verifier, event.task)
        commitments = (proofs.draw_commitment(*bound), proofs.forcing_commitment(*bound))
        yield event.verifier, proofs.AcceptAudit(event.task, *commitments)
    elif isinstance(event, proofs.AuditOpened):
        seals = sorted(proofs.witness_seal(witness, SECRET, event.verifier, event.task) for witness in WITNESSES)
        yield event.verifier, proofs.SubmitVerdict(event.task, SECRET, (), tuple(seals))
    elif isinstance(event, proofs.WitnessCalled):
        yield event.verifier, proofs.OpenWitness(event.task, WITNESSES[0], SECRET)


def registrations(count: int) -> Iterator[tuple[str, Record]]:
    """Return the calls that enrol the holders, and ``count`` workers in each role. Every tenth has the memory for a
    task."""
    yield from ((f"//holder{number}", blobs.RegisterHolder(BOND)) for number in range(HOLDERS))
    for role, number in product(workers.ROLES, range(count)):
        yield f"//{role}{number}", workers.Register(role, BOND + number, 1 + number * 7919 % (PRICE // 10**4), 64)
        if number % 10:
            yield f"//{role}{number}", workers.SetLimits(role, 1, 1)


def submissions(state: State, block: int) -> Iterator[tuple[str, Record]]:
    """Return the calls that offer the tasks of one block."""
    for salt in range(OFFERED * block, OFFERED * (block + 1)):
        who, tiny = SUBMITTERS[salt % len(SUBMITTERS)], build_task(TERMS._replace(salt=salt), {})
        yield from ((who, call) for call in build_order(Rules.of(system.RULES_VERSION), state, who, tiny, {}).calls)


@contextmanager
def open_chain(count: int, progress: Progress) -> Iterator[LoadedChain]:
    """A chain on which all `registrations` are done."""
    calls = list(registrations(count))
    names = [*dict(calls), *SUBMITTERS]
    owner, key = (to_ss58(account(name)) for name in (VALIDATORS[0], f"{VALIDATORS[0]}//session"))
    config = {
        "id": "capacity",
        "name": "Capacity",
        "preset": "mainnet",
        "parameters": {"market": {"challenge_blocks": WINDOW}},
        "authorities": [{"account": owner, "session_key": key, "stake": str(VALIDATOR_STAKE)}],
        "balances": {to_ss58(account(name)): str(2 * BOND) for name in (*names, VALIDATORS[0])},
        "upgrades": {str(newest_version()): 1},
    }
    with open_node(config) as author, open_node(config) as importer:
        chain = LoadedChain(author, importer, names)
        chain.step()
        for first in range(0, len(calls), 2_000):
            progress(f"{count:,} workers a role: {first:,} of {len(calls):,} registrations")
            for who, call in calls[first : first + 2_000]:
                chain.send(who, call)
            chain.flush()
        yield chain


def measure(count: int, blocks: int, progress: Progress = silent) -> dict[str, float]:
    """Overload a chain for ``blocks`` blocks. The rates are those of the second half."""
    with open_chain(count, progress) as chain:
        registering, chain.import_ms = max(chain.import_ms), []
        state = chain.author.ledger.state
        seen, proved, lag, clock = Counter[str](), 0, 0, 0
        for block in range(blocks):
            for who, call in submissions(state(), block):
                chain.send(who, call)
            if block == blocks // 2:
                seen, clock = Counter(), system.CLOCK.get(state())
            for event in chain.step():
                for signer, call in answers(event):
                    chain.send(chain.names[signer], call)
                seen[event.code if isinstance(event, system.ExtrinsicFailed) else type(event).__name__] += 1
                proved += isinstance(event, proofs.ProofRegistered) - isinstance(event, tasks.Settled)
            lag = max(lag, proofs.APPOINTMENTS.lag(state(), system.CLOCK.get(state())))
            if block % 100 == 99:
                progress(f"{count:,} workers a role: block {block + 1} of {blocks}")
        half = blocks - blocks // 2
        return {
            "workers": count,
            "settled_per_block": seen["Settled"] / half,
            "refused_per_block": seen["MarketFull"] / half,
            "clock_per_block": (system.CLOCK.get(state()) - clock) / half,
            "open_proofs": proved,
            "longest_lag_blocks": lag,
            "median_import_ms": percentile(chain.import_ms[blocks // 2 :], 50),
            "longest_import_ms": max(chain.import_ms),
            "longest_registering_import_ms": registering,
        }


COLUMNS: dict[str, tuple[str, Callable[[float], str]]] = {
    "workers": (">workers a role", "{:,}".format),
    "settled_per_block": (">settled a block", "{:.2f}".format),
    "refused_per_block": (">refused", "{:.2f}".format),
    "longest_lag_blocks": (">proofs behind, blocks", "{}".format),
    "median_import_ms": (">import, ms: median", "{:.0f}".format),
    "longest_import_ms": (">longest", "{:.0f}".format),
    "longest_registering_import_ms": (">while registering", "{:.0f}".format),
}


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Measure the runtime that a new chain would run, at 1,024 workers a role and at 10,000 if it admits that many."""
    sizes = (100,) if quick else (1_024, 10_000)
    runs = [measure(count, 260 if quick else 400, progress) for count in sizes]
    rows = tuple(tuple(show(result[name]) for name, (_, show) in COLUMNS.items()) for result in runs)
    title = f"Runtime {describe_version(newest_version())}, {OFFERED} tasks offered a block"
    table = Table(title, tuple(heading for heading, _ in COLUMNS.values()), rows)
    remark = (
        "Import times are CPU time of the importing thread, without LevelDB's compaction in the background. "
        f"A block has {BUDGET_MS:.0f} ms, a quarter of a slot."
    )
    return Report("capacity", {"runs": runs, "budget_ms": BUDGET_MS}, (table,), (remark,))
