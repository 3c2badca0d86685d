"""Demanded states of private tasks: holders store them encrypted, and any reader can prove that one is wrong.

As for any demand, the debtor names the state's tensors, so that the chain knows the expected content, and the blobs
that holders must store. While the proof is at stake, any reader can reject those blobs
(`solvent.runtime.encrypted_tensors`), and the debtor then loses as if it had placed nothing. So an accomplice that
demands a state early and ignores it hides nothing from later verifiers.
"""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.commitments import chunk_count, chunk_leaf, tensor_bytes
from solvent.runtime.encrypted_tensors import child_hash, decrypt_part, find_parent, hash_part, part_counts, part_input
from solvent.runtime.pallet import Context
from solvent.runtime.pallets import blobs, groups, proofs, tasks
from solvent.runtime.pallets.disputes.deliveries import close_keepers_demand
from solvent.runtime.pallets.disputes.demands import answer, is_first_answer, may_place, weigh_answer, weigh_state
from solvent.runtime.pallets.disputes.opening import is_at_stake
from solvent.runtime.pallets.disputes.storage import (
    DEBTORS,
    DEMANDS,
    PALLET,
    SEALED,
    DemandKey,
    NotDemanded,
    NothingWrong,
    StateRejected,
    VerifierWithheld,
    WrongPart,
)
from solvent.runtime.pallets.proofs.challenges import require_rejector
from solvent.runtime.state import State
from solvent.runtime.trees import verify_path
from solvent.runtime.weights import CALLS


class PlaceSealed(Record):
    """Answer a demand for a state of a private task."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    tensors: tuple[Hash, ...]
    """The roots of the state's plaintext tensors, sorted by name."""
    sealed: tuple[Hash, ...]
    """The roots of the blobs in which they are encrypted, in the same order."""
    public: Hash
    """The public key of the secret that encrypts them: the solver's latest, so that removed readers cannot decrypt."""


class Part(Record):
    """One part of an encrypted tensor, with what the chain needs to decrypt it."""

    data: bytes
    """The ciphertext, as holders store it."""
    path: tuple[Hash, ...]
    """Its Merkle path to the blob's root."""
    proof: bytes
    """The proof of this part's key (`decrypt_part`)."""


class RejectState(Record):
    """Prove that a part of an encrypted state does not decrypt to what its parent's hash commits to."""

    task: Hash
    """The task's id."""
    segment: U32
    """The segment that starts from the state."""
    item: U32
    """The index of the tensor, among those sorted by name."""
    part: U63
    """The index of the wrong part."""
    parts: tuple[Part, ...]
    """That part and its parent. The last part comes alone, since the tensor's root commits to it."""


def _weigh_place(args: PlaceSealed) -> int:
    return weigh_answer(args.tensors)


@PALLET.call(weight=_weigh_place, operational=may_place, load=weigh_state, free=is_first_answer)
def place_sealed(ctx: Context, origin: AccountId, args: PlaceSealed) -> None:
    """Answer a demand for a state of a private task."""
    groups.require_form(ctx.state, args.task, sealed=True)
    groups.require_key(ctx.state, args.task, args.public)
    answer(ctx, origin, DemandKey(task=args.task, segment=args.segment), args.tensors, args.sealed, args.public)


def _may_reject(state: State, origin: bytes, args: RejectState) -> bool:
    """Return whether a rejection may use a block's reserved share: it must be a reader's, of a placed state."""
    demand = DEMANDS.get(state, DemandKey(task=args.task, segment=args.segment))
    readers = groups.READERS.get(state, args.task)
    is_reader = readers is not None and any(reader.account == origin for reader in readers.keys)
    return is_reader and demand is not None and demand.answered and is_at_stake(state, args.task, origin)


@PALLET.call(weight=CALLS["disputes.reject_state"], operational=_may_reject, load=weigh_state)
def reject_state(ctx: Context, origin: AccountId, args: RejectState) -> None:
    """Prove that holders were given the wrong state. Its debtor loses as if it had placed nothing."""
    groups.require_reader(ctx, args.task, origin)
    key = DemandKey(task=args.task, segment=args.segment)
    demand = DEMANDS.get(ctx.state, key)
    sealed = SEALED.get(ctx.state, demand.placement) if demand is not None else None
    task = tasks.require_task(ctx.state, args.task)
    if demand is None or sealed is None or demand.attempt != task.attempt:
        raise NotDemanded(f"holders have no sealed state before segment {args.segment}")
    items = blobs.ITEMS.get(ctx.state, demand.placement) or ()
    frozen = tasks.list_frozen_roots(ctx.state, args.task, args.segment)
    placed = [index for index in range(len(sealed.tensors)) if not (frozen and frozen[index])]
    if not items or args.item not in placed:
        raise WrongPart(f"tensor {args.item} is not among the {len(items)} that are placed")
    item = items[placed.index(args.item)]
    size = _tensor_size(ctx, task.spec, args.item)
    if args.part >= sum(part_counts(size)):
        raise WrongPart(f"part {args.part}; the sealed tensor has {sum(part_counts(size))}")
    parent = find_parent(size, args.part)
    indices = (args.part,) if parent is None else (args.part, parent)
    if len(args.parts) != len(indices):
        raise WrongPart(f"{len(args.parts)} parts; {len(indices)} show whether part {args.part} is right")
    plaintexts = [
        _decrypt_part(sealed.public, part_input(demand.placement, args.item, index), item, index, part)
        for index, part in zip(indices, args.parts, strict=True)
    ]
    expected_hash = child_hash(size, args.part, plaintexts[1]) if parent is not None else sealed.tensors[args.item]
    if hash_part(size, args.part, plaintexts[0]) == expected_hash:
        raise NothingWrong(f"part {args.part} of tensor {args.item} is what it has to be")
    keeper = DEBTORS.get(ctx.state, demand.placement)
    if keeper is None:
        proofs.on_state_rejected(ctx, args.task, args.segment, origin)
        ctx.deposit(StateRejected(task=args.task, segment=args.segment, solver=task.solver, reader=origin))
        return
    require_rejector(ctx, args.task, origin)
    # The proof goes on, so the state must be free to be demanded of the next verifier.
    if demand.open:
        close_keepers_demand(ctx, key, demand)
    blobs.release(ctx, demand.placement)
    SEALED.delete(ctx.state, demand.placement)
    ctx.deposit(VerifierWithheld(task=args.task, segment=args.segment, verifier=keeper))
    proofs.on_keeper_failed(ctx, args.task, keeper, args.segment, origin, by_silence=False)


def _tensor_size(ctx: Context, spec: tasks.TaskSpec, item: int) -> int:
    _, _, tensor_type = tasks.checked_program(ctx, tasks.first_program(ctx.state, spec.program)).state[item]
    return tensor_bytes(tensor_type.dtype, tensor_type.shape)


def _decrypt_part(public: bytes, key_input: bytes, item: blobs.Item, index: int, part: Part) -> bytes:
    """Decrypt a part. Raises `WrongPart`."""
    if not verify_path(item.root, chunk_count(item.size), index, chunk_leaf(part.data), part.path):
        raise WrongPart(f"these bytes are not part {index} of blob {item.root.hex()}")
    plaintext = decrypt_part(public, key_input, part.proof, part.data)
    if plaintext is None:
        raise WrongPart(f"this proves no key of part {index}")
    return plaintext
