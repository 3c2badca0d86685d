"""Tying a certificate's chain to something that the reader trusts: a genesis hash, a checkpoint, or a node."""

from __future__ import annotations

from dataclasses import dataclass

from solvent.certificates.claims import COMPUTATION
from solvent.certificates.evidence import Evidence, InvalidCertificate, NotChecked, quote, show_hash
from solvent.certificates.findings import Findings, object_to_pools, warn_of_pools
from solvent.certificates.objections import OLD_BLOCK
from solvent.certificates.records import Certified
from solvent.certificates.renewal import renew_records
from solvent.client import Client
from solvent.errors import BadAnswer
from solvent.runtime.block import header_hash
from solvent.text.block_hashes import parse_block_hash

DAY = 86_400
TOO_OLD = "the block that you trust is so old that former validators could have forged the proof"
OWN_HASH = (
    "Passing that hash would show only that the folder agrees with its own chain, which the publisher may have "
    "started. It would not show that a network that you trust settled these weights. Get the hash from that "
    "network's operators"
)


@dataclass(kw_only=True)
class Confirmation(Findings):
    """The findings of a check against a node. Mutable.

    :ivar certified: The certificate with only what the node confirmed. Describe this one, not the original.
    :ivar reduced: The ids of the tasks that lost records for that reason.
    """

    certified: Certified
    reduced: list[bytes]


def read_hash(value: bytes | str | None, name: str) -> bytes | None:
    """Return the bytes of a hash that the reader gave as bytes, or in hex. Raises `NotChecked` for anything else."""
    if value is None:
        return None
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    parsed = parse_block_hash(value.lower()) if isinstance(value, str) else None  # the prefix may be 0X
    if parsed is None:
        raise NotChecked(f"`{name}` is {quote(repr(value))}; it must be a hash: 32 bytes, or 0x and 64 hex digits")
    return parsed


def validate_origin(evidence: Evidence, genesis: bytes | None, checkpoint: bytes | None, client: Client | None) -> None:
    """Refuse the evidence of a chain that the reader has not named, by hashes alone. Raises `SolventError`.

    This comes first, so that a forger's own chain costs no time, and none of its records reaches a message.
    """
    claimed = header_hash(evidence.genesis)
    if genesis is not None and genesis != claimed:
        raise InvalidCertificate(
            f"the certificate is from another chain, with genesis hash {show_hash(claimed)}. {OWN_HASH}"
        )
    if client is not None:
        if client.genesis_hash() != claimed:
            raise BadAnswer(f"the node is on another network: its genesis hash is not {show_hash(claimed)}")
    elif checkpoint is not None:
        if checkpoint != claimed and all(header_hash(block.header) != checkpoint for block in evidence.blocks):
            raise NotChecked(
                f"the certificate does not contain the checkpoint {show_hash(checkpoint)}. Offline, a checkpoint must "
                "be its proof block or a validator set change that it lists; any other needs a node's URL"
            )
    elif genesis is None:
        raise NotChecked(
            "anybody can start a chain: pass a genesis hash or checkpoint that you trust, or a node's URL, or replay "
            f"the folder. The certificate claims the genesis hash {show_hash(claimed)}. {OWN_HASH}"
        )


def describe_offline_trust(certified: Certified, checkpoint: bytes | None, now: float) -> Findings:
    """Describe the trust in a ``checkpoint``, or else in the genesis block, that `validate_origin` has accepted."""
    chain = certified.require_chain()
    trusted = checkpoint or chain.genesis
    findings = Findings()
    findings.assumed.append(f"Block {show_hash(trusted)} belongs to the network that you mean.")
    age = now - chain.anchors[trusted]
    if not chain.validators or trusted == chain.block:
        return findings
    if age <= chain.slashable:
        findings.assumed.append(
            "That block is younger than the network's unbonding period minus two eras. "
            f"The certificate gives {age / DAY:,.1f} and "
            f"{chain.slashable / DAY:,.1f} days for these, but former validators could forge that; --url rules it out.",
        )
    else:
        findings.object_to(
            COMPUTATION,
            OLD_BLOCK,
            TOO_OLD,
            f"The proof starts {age / DAY:,.1f} days ago, longer than the unbonding period minus two eras, "
            f"{chain.slashable / DAY:,.1f} days. Former validators could have signed it at no risk. Renew it with "
            f"--url, or pass the hash of block {chain.number} from a source that you trust as --checkpoint.",
        )
    return findings


def confirm_with_node(certified: Certified, client: Client, checkpoint: bytes | None, now: float) -> Confirmation:
    """Confirm a certificate against a node's latest finalized block. Raises `SolventError`."""
    chain = certified.require_chain()
    checkpoint = None if checkpoint == chain.genesis else checkpoint
    renewal = renew_records(certified, client, checkpoint, now)
    findings = Confirmation(certified=renewal.certified, reduced=[task.id for task in renewal.unconfirmed])
    findings.established.append(f"Finalized block {renewal.head:,}, from {client.url}, confirms the settlement.")
    findings.assumed.append(
        f"Block {show_hash(checkpoint)} is a recent block of the network that you mean."
        if checkpoint
        else f"The node at {client.url} follows the network that you mean.",
    )
    if chain.validators and renewal.checkpoint_age > chain.slashable:
        findings.object_to(
            COMPUTATION,
            OLD_BLOCK,
            TOO_OLD,
            f"The checkpoint is {renewal.checkpoint_age / DAY:,.1f} days old, more than the unbonding period minus two "
            f"eras, {chain.slashable / DAY:,.1f} days. Former validators could have signed the node's chain at no "
            "risk. Pass a recent block as --checkpoint.",
        )
    confirmed = renewal.certified.lineage
    # What a certificate admits against itself needs no confirmation.
    admitted = [task for task in renewal.unconfirmed if confirmed[task.id].drawn is None]
    findings.warnings += warn_of_pools(admitted)
    findings.objections += object_to_pools(admitted, COMPUTATION)
    if any(task.drawn != confirmed[task.id].drawn and task.drawn for task in renewal.unconfirmed):
        findings.warnings.append("The chain has pruned the pool of verifiers, and only an archive node can confirm it.")
    if any(task.replays != confirmed[task.id].replays for task in renewal.unconfirmed):
        findings.warnings.append("The chain has pruned the audits and checkpoints, so the node cannot confirm them.")
    return findings
