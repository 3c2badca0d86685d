"""A chain of any age, with transfers, settled tasks and changes of validators, in a node's data directory.

::

    produce_old_chain(Path("old"), 50_000, tasks=5, ended_ago=60 * 3600)

Nodes continue it from copies of that directory: ``solvent node --chain old/genesis.json --base-path COPY --alice``.
The default genesis is that of ``docker-compose.yml``. The tasks' blobs are not kept, as on a network long after them.
"""

from __future__ import annotations

import json
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from solvent.bench.market.harness.accounts import account, secret_key_of
from solvent.bench.network.producer import Producer
from solvent.chain.consensus.slots import SlotClock, is_primary
from solvent.chain.ledger import Ledger, open_ledger
from solvent.chain.storage.db import Database
from solvent.chain.storage.store import DEFAULT_WINDOW
from solvent.node.networks import CHAINS, KNOWN_VALIDATORS, VALIDATOR_STAKE, development_session
from solvent.rpc.index.follower import Indexes
from solvent.runtime.codec import Record
from solvent.runtime.pallets import balances, session, staking, system
from solvent.runtime.parameters import TOKEN

PAYER = "Eve"
GUEST = "Guest"
"""The validator that is elected, and leaves again."""
SOLVER = "//EarlySolver"
VERIFIER = "//EarlyVerifier"
RECIPIENTS = 100
TRANSFER_PERIOD = 20
"""One in this many blocks has a transfer, to one of ``//Recipient0`` to ``//Recipient99``."""


@dataclass(frozen=True, slots=True)
class OldChain:
    """A produced chain. Its last block, ``head``, is final; ``tasks`` are the ids of its settled tasks."""

    folder: Path
    genesis_file: Path
    height: int
    head: bytes
    set_id: int
    tasks: tuple[bytes, ...]


def produce_old_chain(
    folder: Path,
    blocks: int,
    *,
    ended_ago: float = 0.0,
    stride: int = 1,
    tasks: int = 0,
    guest_terms: int = 0,
    genesis: dict[str, Any] | None = None,
) -> OldChain:
    """Write a chain of ``blocks`` blocks, its index and its genesis file to a new data directory.

    :param ended_ago: the age of the last block at the time of this call, in seconds.
    :param stride: slots from one block to the next. With 30, an era of the testnet preset has 6 blocks instead of 180.
    :param tasks: tiny tasks that the shipped workers settle. These workers pause their asks afterwards.
    :param guest_terms: how often another validator is elected and leaves again, which takes about two eras.
    :param genesis: its validators must be among Alice to Ferdie, and the development accounts must have balances.
    :raises ValueError: if the tasks and terms need more blocks.
    """
    genesis = genesis or CHAINS["local"]()
    signers = [development_session(name) for name in (*KNOWN_VALIDATORS, GUEST)]
    with Database(folder / "db") as database:
        ledger = open_ledger(database, genesis, DEFAULT_WINDOW, is_primary)
        clock = SlotClock(system.parameters(ledger.state()).block.slot_milliseconds)
        first_slot = clock.slot_at(time.time() - ended_ago) - (blocks - 1) * stride
        producer = Producer(ledger, database, signers, first_slot, stride)
        settled = _produce_history(producer, blocks, tasks, guest_terms)
        _build_index(folder / "index", ledger)
        genesis_file = folder / "genesis.json"
        genesis_file.write_text(json.dumps(genesis), encoding="utf-8")
        return OldChain(folder, genesis_file, blocks, ledger.head, producer.set_id, settled)


def _produce_history(producer: Producer, blocks: int, tasks: int, guest_terms: int) -> tuple[bytes, ...]:
    """Spread the tasks and terms over the chain, with transfers between them. Return the tasks' ids."""
    settled = []
    periods = max(tasks, guest_terms, 1)
    producer.grow()  # the genesis file's runtime starts with this block
    for period in range(periods):
        if period < tasks:
            settled.append(_settle_task(producer, period))
        if period < guest_terms:
            _serve_guest_term(producer)
        _transfer_until(producer, blocks * (period + 1) // periods)
    if producer.ledger.head_number > blocks:
        raise ValueError(
            f"{tasks} tasks and {guest_terms} guest terms took {producer.ledger.head_number} blocks, but the chain "
            f"is to have {blocks}; ask for more blocks"
        )
    producer.finalize()
    return tuple(settled)


def _call(producer: Producer, name: str, args: Record) -> None:
    outcome = producer.submit(secret_key_of(name), "", args)
    assert outcome.error is None, outcome.error


def _transfer_until(producer: Producer, height: int) -> None:
    for number in range(producer.ledger.head_number + 1, height + 1):
        if number % TRANSFER_PERIOD == 0:
            recipient = account(f"Recipient{number // TRANSFER_PERIOD % RECIPIENTS}")
            producer.send(secret_key_of(PAYER), balances.Transfer(recipient, TOKEN // 10))
        producer.grow()


def _settle_task(producer: Producer, number: int) -> bytes:
    # The workers take seconds to import, which a chain without tasks need not pay.
    from solvent.bench.market.harness.in_process import InProcessMarket
    from solvent.bench.market.harness.market import BALANCE
    from solvent.bench.market.harness.tasks import TaskTerms, build_task

    if number == 0:
        for name in (SOLVER, VERIFIER):
            _call(producer, PAYER, balances.Transfer(account(name), BALANCE))
    with tempfile.TemporaryDirectory() as folder:
        market = InProcessMarket(Path(folder), producer)
        market.solver(SOLVER)
        market.verifier(VERIFIER)
        terms = TaskTerms(segments=4, interval=2, audits=2, price_limit=market.price, salt=number)
        task = market.submit(build_task(terms, {}))
        market.run_to_status(task, "settled")
        market.leave(SOLVER, VERIFIER)
    return task


def _serve_guest_term(producer: Producer) -> None:
    guest = account(GUEST)

    def is_elected() -> bool:
        return any(member.key == key.public for member in session.MEMBERS.get(producer.state))

    key = development_session(GUEST)
    if not balances.ACCOUNTS.contains(producer.state, guest):
        possession = key.sign(session.possession_message(producer.ledger.genesis_hash, guest))
        _call(producer, PAYER, balances.Transfer(guest, 2 * VALIDATOR_STAKE))
        _call(producer, GUEST, staking.Bond(VALIDATOR_STAKE))
        _call(producer, GUEST, session.SetKeys(key.public, possession))
    _call(producer, GUEST, staking.Validate())
    while not is_elected():
        producer.grow()
    _call(producer, GUEST, staking.Chill())
    while is_elected():
        producer.grow()


def _build_index(path: Path, ledger: Ledger) -> None:
    with closing(Indexes(path, ledger)) as indexes:
        while indexes.advance():
            pass
