"""``system_*`` and ``rpc_methods``: the identity and health of the chain and the node."""

from __future__ import annotations

from typing import Literal

from solvent.chain.runtime_upgrades.schedule import Upgrade, readiness, upgrades_to_come
from solvent.rpc.answers.node import (
    HealthJson,
    OwnWorkerJson,
    PeerJson,
    PropertiesJson,
    RulesJson,
    SyncStateJson,
    UpgradeJson,
)
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT
from solvent.rpc.table import MethodTable
from solvent.rpc.views.render import hex_of
from solvent.rpc.views.sync_status import render_sync_state
from solvent.runtime.crypto import SS58_PREFIX
from solvent.runtime.pallets import system
from solvent.runtime.releases.versions import is_released, newest_sealed
from solvent.runtime.state import State

TABLE = MethodTable()


@TABLE.method("system_chain")
def chain(node: NodeView) -> str:
    """Return the chain's name."""
    return node.chain_name


@TABLE.method("system_name")
def name(node: NodeView) -> str:
    """Return the name of the node's implementation."""
    return node.name


@TABLE.method("system_version")
def version(node: NodeView) -> str:
    """Return the node's version."""
    return node.version


@TABLE.method("system_chainType")
def chain_type(node: NodeView) -> Literal["Development", "Live"]:
    """Return the chain's type: ``Development`` or ``Live``."""
    return "Development" if node.is_development else "Live"


@TABLE.method("system_rules")
def rules(node: NodeView) -> RulesJson:
    """Return the active runtime version and the scheduled runtime upgrades. A node that does not support a version
    stops at the first block of that version, and keeps its data."""
    state, head = node.ledger.state(), node.ledger.head_number
    version = system.RUNTIME_VERSION.get(state)
    return {
        "version": version,
        "isReleased": is_released(version),
        "newest": max(version, newest_sealed()),
        "upgrades": [_upgrade(node, state, upgrade) for upgrade in upgrades_to_come(state, head, node.ledger.upgrades)],
    }


def _upgrade(node: NodeView, state: State, upgrade: Upgrade) -> UpgradeJson:
    ready, total = readiness(state, upgrade.version, node.rules_heard())
    return {
        "version": upgrade.version,
        "height": hex(upgrade.height),
        "isKnown": upgrade.is_known,
        "readyStake": str(ready),
        "totalStake": str(total),
    }


@TABLE.method("system_properties")
def properties(node: NodeView) -> PropertiesJson:
    """Return the token's symbol and decimals, and the address format."""
    return {"ss58Format": SS58_PREFIX, "tokenDecimals": 9, "tokenSymbol": "SOLV"}


@TABLE.method("system_health")
def health(node: NodeView) -> HealthJson:
    """Return the number of peers, whether the node is syncing, and whether it should have peers. A node without peers
    counts as syncing while its last finalized block is stale (see `SyncState`)."""
    return {"peers": node.peer_count(), "isSyncing": node.is_syncing(), "shouldHavePeers": not node.is_development}


@TABLE.method("system_syncState")
def sync_state(node: NodeView) -> SyncStateJson:
    """Return the node's starting block, its best block, and the best block that most peers report."""
    return render_sync_state(node)


@TABLE.method("system_peers", unsafe=True)
def peers(node: NodeView) -> list[PeerJson]:
    """List the connected peers, each with the chain status that it last reported."""
    return [
        {
            "peerId": peer.id,
            "address": peer.address,
            "roles": "FULL",
            "bestHash": hex_of(peer.best_hash) if peer.best_hash else None,
            "bestNumber": peer.best_number,
            "finalizedNumber": peer.finalized_number,
        }
        for peer in node.peers()
    ]


@TABLE.method("system_nodeRoles")
def node_roles(node: NodeView) -> list[str]:
    """Return the node's role: ``Authority`` if it authors blocks or votes, otherwise ``Full``."""
    return ["Authority"] if node.session_keys() else ["Full"]


@TABLE.method("system_workers")
def own_workers(node: NodeView) -> list[OwnWorkerJson]:
    """List the workers of ``solvent dev --workers``. Other nodes have none."""
    return node.describe_workers()


@TABLE.method("system_localPeerId")
def local_peer_id(node: NodeView) -> str:
    """Return this node's peer id, or an empty string if it has no network."""
    return node.peer_id()


@TABLE.method("system_localListenAddresses")
def local_listen_addresses(node: NodeView) -> list[str]:
    """List the multiaddresses at which other nodes can reach this one."""
    return list(node.addresses())


@TABLE.method("system_accountNextIndex", account=ACCOUNT)
def account_next_index(node: NodeView, account: bytes) -> int:
    """Return the nonce for an account's next extrinsic, counting those in the transaction pool."""
    return node.pool.next_nonce(account, system.nonce(node.ledger.state(), account))
