"""Collecting a certificate's evidence from a node."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from solvent.certificates.evidence import (
    Archived,
    Entries,
    Evidence,
    EvidenceWithPast,
    Finalized,
    InvalidCertificate,
    PastEntries,
    show_hash,
    verify_entries,
)
from solvent.certificates.finality import CHAIN_KEYS, FOUNDER_KEYS
from solvent.certificates.finality_proofs import collect_blocks
from solvent.certificates.plans import decode_plan, encodes_plan, hash_entry, read_entry, split_programs
from solvent.certificates.records import (
    TASK_MAPS,
    NotSettled,
    SettledTask,
    list_bases,
    read_lineage,
)
from solvent.certificates.saved_evidence import read_saved_program, read_saved_settlement
from solvent.certificates.statement import EVIDENCE_ROOM
from solvent.client import Client
from solvent.errors import BadAnswer, RpcFailed, WaitTimedOut
from solvent.finality.history import fetch_steps
from solvent.finality.steps import changes_validators
from solvent.outcomes import bytes_of_hex, decode_proof
from solvent.runtime import merkle
from solvent.runtime.block import Header, genesis_header, header_hash
from solvent.runtime.codec import encode, replace
from solvent.runtime.genesis import build_genesis, parse_genesis
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.pools import find_milestone
from solvent.runtime.pallets.proofs.settlements import SETTLEMENT_HASHES, SETTLEMENTS
from solvent.runtime.state import Map, State

POLL_SECONDS = 0.5
KEYS_PER_PROOF = 1000
"""Nodes limit the keys of one request."""
ENTRY_PREFIX_BYTES = 5
"""The most that the encoding adds to a byte string."""


def collect_evidence(client: Client, name: bytes, programs: Iterable[bytes] = (), timeout: float = 120.0) -> Evidence:
    """Collect the evidence for a settled task, once its settlement is final.

    What the chain has pruned is taken from the copies that this machine saved when its tasks settled. If the
    programs of a long lineage do not fit in a certificate, it lacks the oldest.

    :param client: The connection to a node. An archive node also has the records that others have pruned.
    :param name: The task's id.
    :param programs: Programs that the caller has, for when the chain has pruned them: as a bundle stores them, or as
        evidence lists them.
    :param timeout: How long to wait for finality, in seconds.
    :raises NotSettled: The task or one of its ancestors has not settled.
    :raises WaitTimedOut: The settlement is not final in time.
    :raises ProofTooLong: The node has no finality proof that fits a certificate.
    """
    first = build_genesis(parse_genesis(json.dumps(client.call("chain_getGenesis"))))
    tree = merkle.update(lambda path: None, first.changes())
    values = tuple((key, first.get(key) or b"") for key in FOUNDER_KEYS)
    founders = Entries(values, merkle.prove(tree.nodes.get, list(FOUNDER_KEYS)))
    deadline, blocks = time.monotonic() + timeout, list[Finalized]()
    while True:
        blocks = _follow(client, first, blocks)
        head = blocks[-1].header if blocks else genesis_header(tree.root)
        entries = (prove_chain(client, head), *prove_lineage(client, head, name))
        state = verify_entries(head, entries)
        try:
            lineage = read_lineage(state, name)
            break
        except NotSettled as error:
            _wait_for_finality(client, error.task, deadline)
    archived = tuple(filter(None, (_find_archived(client, state, settled) for settled in lineage.values())))
    genesis = genesis_header(tree.root)
    canonical = _collect_programs(client, state, lineage, programs)
    milestones = prove_milestones(client, head)
    past = prove_pruned_pools(client, verify_entries(head, (*entries, milestones)), lineage)
    evidence = Evidence(name, genesis, founders, tuple(blocks), entries, archived, programs=())
    if past:
        entries = (*entries, milestones)
        evidence = EvidenceWithPast(name, genesis, founders, tuple(blocks), entries, archived, (), past)
    return replace(evidence, programs=_fit_programs(canonical, lineage, EVIDENCE_ROOM - len(encode(evidence))))


def list_lineage_programs(client: Client, name: bytes) -> list[bytes]:
    """Return the programs and plans of a task and its ancestors that the chain or this machine has, unproven."""
    names, specs = [name], []
    for task_id in names:
        if (task := client.read(tasks.TASKS, task_id)) is not None:
            specs.append(task.spec)
            bases = list_bases(task.spec, client.read(proofs.ORIGINS, task_id) or ())
            names += [base for base in dict(bases) if base not in names]
    found: dict[bytes, bytes] = {}
    for spec in specs:
        _add_programs(found, spec, lambda root: read_saved_program(root) or read_entry(client.read, root))
    return list(filter(None, found.values()))


def prove_lineage(client: Client, head: Header, name: bytes) -> list[Entries]:
    """Fetch the entries of a task and of each of its ancestors in the state of a block, with their proofs."""
    names, groups = [name], []
    for task_id in names:
        groups.append(_prove(client, head, [stored.key(task_id) for stored in TASK_MAPS]))
        state = verify_entries(head, groups[-1:])
        task = tasks.TASKS.get(state, task_id)
        bases = list_bases(task.spec, proofs.ORIGINS.get(state, task_id) or ()) if task else []
        names += [base for base in dict(bases) if base not in names]
    return groups


def prove_chain(client: Client, head: Header) -> Entries:
    """Fetch the chain's own entries in the state of a block, with their proof."""
    return _prove(client, head, CHAIN_KEYS)


def prove_block_hash(client: Client, head: Header, number: int) -> bytes | None:
    """Return the hash of a block or of one of its ancestors, by a proof; None if its state no longer has it."""
    if number == head.number:
        return header_hash(head)
    page = system.LINKS.key(number // system.PAGE_LINKS)
    return system.block_hash(verify_entries(head, [_prove(client, head, [page])]), number)


def find_next_change(client: Client, after: int, until: int) -> int | None:
    """Return the first block in a range of numbers that changed the validator set, as the node tells it."""
    for header, _ in fetch_steps(client, after):
        if header.number > until:
            break
        if changes_validators(header):
            return header.number
    return None


def prove_milestones(client: Client, head: Header) -> Entries:
    """Fetch the chain's milestones in the state of a block, with their proof."""
    return _prove(client, head, [proofs.MILESTONES.key])


def prove_pruned_pools(client: Client, state: State, lineage: Mapping[bytes, SettledTask]) -> tuple[PastEntries, ...]:
    """Fetch the pruned pools of a lineage from the states of its milestones, as far as the node still has those."""
    keys_by_milestone: dict[bytes, list[bytes]] = {}
    for task in lineage.values():
        milestone = find_milestone(state, task.id)
        if task.drawn is None and milestone is not None:
            keys_by_milestone.setdefault(milestone, []).append(proofs.POOLS.key(task.id))
    past = []
    for milestone, keys in keys_by_milestone.items():
        with suppress(RpcFailed, BadAnswer):  # a node that began with a warp sync may not know the block
            header = client.header(milestone)
            if header_hash(header) != milestone:
                continue
            for first in range(0, len(keys), KEYS_PER_PROOF):
                entries = _prove(client, header, keys[first : first + KEYS_PER_PROOF])
                if any(value for _, value in entries.values):
                    past.append(PastEntries(header, entries))
    return tuple(past)


def _prove(client: Client, head: Header, keys: Sequence[bytes]) -> Entries:
    asked = [[show_hash(key) for key in keys], show_hash(header_hash(head))]
    change_sets, answer = client.batch([("state_queryStorageAt", asked), ("state_getReadProof", asked)])
    # A node's bad proof must not read as a fault of the certificate that it is compared with.
    with suppress(InvalidCertificate, LookupError, ValueError, TypeError):
        values = tuple((bytes_of_hex(key), bytes_of_hex(value or "0x")) for key, value in change_sets[0]["changes"])
        entries = Entries(values, decode_proof(answer))
        verify_entries(head, [entries])
        if {key for key, _ in values} == set(keys):
            return entries
    raise BadAnswer(f"the node's storage proof does not match block {head.number}; try another node")


def _follow(client: Client, first: State, known: list[Finalized]) -> list[Finalized]:
    """Return the blocks that lead from the genesis to the latest finalized one, reusing the ``known`` ones."""
    if system.has_one_author(first):
        return [Finalized(client.header(client.finalized_hash()), b"")]
    return collect_blocks(client, known)


def _wait_for_finality(client: Client, name: bytes, deadline: float) -> None:
    """Pause if the best block has the task settled, and there is time left. Raise otherwise."""
    task = client.read(tasks.TASKS, name)
    if task is None or task.status != tasks.TaskStatus.SETTLED:
        raise NotSettled(name, task.status if task else "unknown") from None
    if time.monotonic() >= deadline:
        raise WaitTimedOut(f"the settlement of task {show_hash(name)} is not final yet; try again later") from None
    time.sleep(POLL_SECONDS)


def _find_archived(client: Client, state: State, settled: SettledTask) -> Archived | None:
    """Return a copy of a task's settlement record and proof, if the chain has pruned them and there is one."""
    if settled.record is None or settled.replays is not None:
        return None
    return read_saved_settlement(settled.record) or _read_archived(client, state, settled.id)


def _collect_programs(
    client: Client, state: State, lineage: Mapping[bytes, SettledTask], given: Iterable[bytes]
) -> tuple[bytes, ...]:
    """Return the programs and the step plans of a lineage, as far as they can be found."""
    known = {hash_entry(entry): entry for entry in split_programs(given)}
    found: dict[bytes, bytes] = {}
    for settled in lineage.values():
        _add_programs(found, settled.spec, partial(_find_program, client, state, known, settled.id))
    return tuple(filter(None, found.values()))


def _add_programs(found: dict[bytes, bytes], spec: tasks.TaskSpec, find: Callable[[bytes], bytes | None]) -> None:
    """Add the programs and the plan of a spec by their roots. Those that are not found are empty."""
    roots = [spec.program, spec.init_program]
    for root in roots:
        if root and root not in found:
            found[root] = find(root) or b""
            if encodes_plan(found[root]):
                roots += decode_plan(found[root]).programs


def _fit_programs(entries: Sequence[bytes], lineage: Mapping[bytes, SettledTask], room: int) -> tuple[bytes, ...]:
    """Leave out the oldest tasks' step programs until the entries fit. Init programs say how the model is saved."""
    inits = {settled.spec.init_program for settled in lineage.values()}
    kept = list(entries)
    for entry in reversed(entries):
        if sum(len(one) + ENTRY_PREFIX_BYTES for one in kept) <= room:
            break
        if not encodes_plan(entry) and hash_entry(entry) not in inits:
            kept.remove(entry)
    return tuple(kept)


def _find_program(client: Client, state: State, known: Mapping[bytes, bytes], name: bytes, root: bytes) -> bytes | None:
    pruned = partial(_read_pruned, client, state, name)
    return known.get(root) or read_entry(client.read, root) or read_saved_program(root) or read_entry(pruned, root)


def _read_archived(client: Client, state: State, name: bytes) -> Archived | None:
    settlement, proof = (_read_pruned(client, state, name, stored, name) for stored in (SETTLEMENTS, proofs.PROOFS))
    return Archived(settlement, proof) if settlement and proof else None


def _read_pruned(client: Client, state: State, name: bytes, stored: Map[bytes, Any], key: bytes) -> Any:
    """Read an entry from the state of the block that settled a task. Return None if the node no longer has it."""
    permanent = SETTLEMENT_HASHES.get(state, name)
    with suppress(RpcFailed):
        if permanent and (block := client.block_hash(permanent.block)):
            return client.read(stored, key, at=block)
    return None
