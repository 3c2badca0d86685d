"""Tying a certificate's chain to something that the reader trusts: a genesis hash, a checkpoint, or a node."""

from __future__ import annotations

import math

from solvent.certificates.collecting import prove_lineage, prove_milestones, prove_pruned_pools
from solvent.certificates.evidence import Evidence, InvalidCertificate, require, show_hash, verify_entries
from solvent.certificates.findings import Findings, warn_of_pools
from solvent.certificates.records import Certified, SettledTask, add_pruned_pools, read_lineage
from solvent.client import Client
from solvent.errors import BadAnswer
from solvent.light import LightClient
from solvent.moved import forward
from solvent.runtime.block import header_hash
from solvent.runtime.pallets import system

__getattr__ = forward(__name__)

DAY = 86_400


def validate_origin(evidence: Evidence, genesis: bytes | None, checkpoint: bytes | None, client: Client | None) -> None:
    """Refuse the evidence of a chain that the reader has not named, by hashes alone. Raises `SolventError`.

    This comes first, so that a forger's own chain costs no time, and none of its records reaches a message.
    """
    claimed = header_hash(evidence.genesis)
    if genesis is not None:
        require(genesis == claimed, f"the certificate is from another chain, with genesis hash {show_hash(claimed)}")
    if client is not None:
        if client.genesis_hash() != claimed:
            raise BadAnswer(f"the node is on another network: its genesis hash is not {show_hash(claimed)}")
    elif checkpoint is not None:
        require(
            checkpoint == claimed or any(header_hash(block.header) == checkpoint for block in evidence.blocks),
            f"the certificate does not contain the checkpoint {show_hash(checkpoint)}. Offline, a checkpoint must be "
            "its proof block or a validator set change before it; any other needs a node's URL",
        )
    elif genesis is None:
        raise InvalidCertificate(
            "anybody can start a chain: pass a genesis hash or checkpoint that you trust, or a node's URL. The "
            f"certificate claims the genesis hash {show_hash(claimed)}"
        )


def describe_offline_trust(certified: Certified, checkpoint: bytes | None, now: float) -> Findings:
    """Describe the trust in a ``checkpoint``, or else in the genesis block, that `validate_origin` has accepted."""
    chain = certified.chain
    trusted = checkpoint or chain.genesis
    findings = Findings()
    findings.assumed.append(f"Block {show_hash(trusted)} belongs to the network that you mean.")
    age = now - chain.anchors[trusted]
    if not chain.validators or trusted == chain.block:
        return findings
    if age <= chain.slashable:
        findings.assumed.append(
            f"That block is younger than the network's unbonding period. The certificate gives {age / DAY:,.1f} and "
            f"{chain.slashable / DAY:,.1f} days for these, but former validators could forge that; --url rules it out.",
        )
    else:
        findings.warnings.append(
            f"The proof starts {age / DAY:,.1f} days ago, longer than the unbonding period of "
            f"{chain.slashable / DAY:,.1f} days. Former validators could have signed it at no risk. Renew it with "
            f"--url, or pass the hash of block {chain.number} from a source that you trust as --checkpoint."
        )
    return findings


def confirm_with_node(certified: Certified, client: Client, checkpoint: bytes | None, now: float) -> Findings:
    """Confirm a certificate against a node's latest finalized block. Raises `SolventError`."""
    chain = certified.chain
    checkpoint = None if checkpoint == chain.genesis else checkpoint
    oldest = chain.slashable if chain.validators else math.inf
    head = LightClient(client, chain.genesis, checkpoint, max_age_seconds=oldest, now=lambda: now).follow()
    if checkpoint is not None:
        genesis = client.verify_storage(system.GENESIS_HASH, at=checkpoint)
        require(genesis == chain.genesis, f"the checkpoint is on another chain than {show_hash(chain.genesis)}")
    require(head.number >= chain.number, f"the node has not finalized the proof block {chain.number}; try another")
    name, unconfirmed = certified.last.id, False
    state = verify_entries(head, [*prove_lineage(client, head, name), prove_milestones(client, head)])
    fresh = read_lineage(state, name)
    fresh = add_pruned_pools(fresh, state, prove_pruned_pools(client, state, fresh))
    require(fresh.keys() == certified.lineage.keys(), f"block {head.number} shows another lineage than the certificate")
    for old in certified.lineage.values():
        new = fresh[old.id]
        is_same = _lasting_facts(old) == _lasting_facts(new)
        if old.replays is not None and new.replays is not None:
            is_same = is_same and _audit_facts(old) == _audit_facts(new)
        is_pool_pruned = new.drawn is None and new.checkpoints is None
        is_same = is_same and (is_pool_pruned or old.drawn in (None, new.drawn))
        require(is_same, f"block {head.number} shows another settlement of task {show_hash(old.id)}")
        unconfirmed |= old.replays is not None and new.replays is None and old.record is None
    findings = Findings()
    findings.established.append(f"Finalized block {head.number:,}, from {client.url}, confirms the settlement.")
    findings.assumed.append(
        f"Block {show_hash(checkpoint)} is a recent block of the network that you mean."
        if checkpoint
        else f"The node at {client.url} follows the network that you mean.",
    )
    left_out = [fresh[task.id] for task in certified.lineage.values() if task.drawn is None]
    findings.warnings += warn_of_pools(left_out)
    if any(task.drawn is not None and fresh[task.id].drawn is None for task in certified.lineage.values()):
        findings.warnings.append("The chain has pruned the pool of verifiers, and only an archive node can confirm it.")
    if unconfirmed:
        findings.warnings.append("The chain has pruned the audits and checkpoints, so the node cannot confirm them.")
    return findings


def _lasting_facts(settled: SettledTask) -> tuple[object, ...]:
    """Return what the chain keeps of a settled task even after it has pruned the audits."""
    return (
        settled.spec,
        settled.task.final_root,
        settled.task.submitter,
        settled.task.solver,
        settled.task.estimate,
        settled.record,
        settled.origins,
        settled.is_private,
        settled.is_audited,
        settled.base_url,
    )


def _audit_facts(settled: SettledTask) -> tuple[object, ...]:
    return settled.replays, settled.checkpoints, settled.stake
