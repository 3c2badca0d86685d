"""``blobs_*``: data availability, with holders, their receipts, and placements."""

from __future__ import annotations

from solvent.rpc.answers.basic_types import HashJson, PageJson
from solvent.rpc.answers.storage import (
    BlobQuotaJson,
    HolderJson,
    HolderReceiptJson,
    PlacementDetailJson,
    PlacementJson,
    StorageTermsJson,
)
from solvent.rpc.index.rows import place_of
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT, HASH, MAX_PAGE, list_of, optional
from solvent.rpc.table import MethodTable
from solvent.rpc.views.blocks import moment
from solvent.rpc.views.pages import CURSOR, LIMIT, page_of, require_index, require_whole_index, rows_page
from solvent.rpc.views.placements import detail, render_holder, summarize
from solvent.rpc.views.render import hex_of
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import blobs

TABLE = MethodTable()
MAX_QUOTA_ROOTS = 8192
"""Enough for all tensors of a state."""


@TABLE.method("blobs_terms")
def terms(node: NodeView) -> StorageTermsJson:
    """Return this network's data-availability parameters: what holders must do, and what they are paid."""
    state = node.ledger.state()
    figures = blobs.parameters(state)
    return {
        "receipts": figures.receipts,
        "committee": figures.committee,
        "holders": len(blobs.ROSTER.get(state)),
        "minimumBond": str(figures.minimum_bond),
        "lock": str(figures.lock),
        "price": str(figures.price),
        "challengeBond": str(figures.challenge_bond),
    }


@TABLE.method("blobs_wanted", roots=list_of(HASH, MAX_PAGE))
def list_wanted(node: NodeView, roots: list[bytes]) -> list[HashJson]:
    """Return which of the blobs in ``roots`` this node lacks and has been asked for, by clients or peers. Anyone who
    has such a blob may upload it. So a solver can keep its checkpoints locally until they are needed."""
    return [hex_of(root) for root in node.blobs.wanted.among(roots)]


@TABLE.method("blobs_quota", account=ACCOUNT, roots=optional(list_of(HASH, MAX_QUOTA_ROOTS)))
def get_quota(node: NodeView, account: bytes, roots: list[bytes] | None) -> BlobQuotaJson:
    """Return how much an account or proxy key may upload to this node. ``roots`` are the blobs that the account plans
    to upload."""
    store = node.blobs
    quota = store.quota()
    used = store.charged(to_ss58(account))
    room = store.room()
    return {
        "quota": quota,
        "used": used,
        "capacity": store.limit(),
        "room": room,
        "covered": store.covered(roots or ()),
        "followsDisk": store.follows_disk or (room < quota - used and store.is_limited_by_disk()),
    }


@TABLE.method("blobs_holders", limit=LIMIT, cursor=CURSOR)
def list_holders(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[HolderJson]:
    """List holders (storage providers), highest bond first."""
    state = node.ledger.state()
    if node.indexes is not None:
        node.indexes.refresh()
    known = [holder for account in blobs.ROSTER.get(state) if (holder := blobs.HOLDERS.get(state, account)) is not None]
    ranked = sorted(((2**63 - 1 - record.bond).to_bytes(8, "big") + record.account, record) for record in known)
    rest = [(rank, holder) for rank, holder in ranked if cursor is None or rank > cursor]
    return page_of(rest, limit, lambda holder: render_holder(node, holder))


@TABLE.method("blobs_holder", account=ACCOUNT)
def get_holder(node: NodeView, account: bytes) -> HolderJson | None:
    """Return an account's record as a holder, or null if it is not registered as one."""
    if node.indexes is not None:
        node.indexes.refresh()
    holder = blobs.HOLDERS.get(node.ledger.state(), account)
    return None if holder is None else render_holder(node, holder)


@TABLE.method("blobs_receipts", account=ACCOUNT, limit=LIMIT, cursor=CURSOR)
def list_receipts(
    node: NodeView, account: bytes, limit: int | None, cursor: bytes | None
) -> PageJson[HolderReceiptJson]:
    """List the receipts that a holder has signed, newest first, each with its placement's status."""
    indexes = require_index(node)

    def show(key: bytes, name: bytes) -> HolderReceiptJson | None:
        placement = summarize(node, indexes, name)
        height, _ = place_of(key)
        return None if placement is None else {"signed": moment(node.ledger, height), "placement": placement}

    return rows_page(indexes, b"r" + account, limit, cursor, show)


@TABLE.method("blobs_placements", limit=LIMIT, cursor=CURSOR)
def list_placements(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[PlacementJson]:
    """List current and past placements of task data and demanded checkpoints, newest first."""
    indexes = require_index(node)
    return rows_page(indexes, b"o", limit, cursor, lambda _, name: summarize(node, indexes, name))


@TABLE.method("blobs_placement", placement=HASH)
def get_placement(node: NodeView, placement: bytes) -> PlacementDetailJson | None:
    """Return a placement with its committee, blobs and events, or null if it is unknown. The placement of a task's data
    has the task's id."""
    indexes = require_index(node)
    details = detail(node, indexes, placement)
    is_known_task = indexes.task(placement) is not None and not indexes.task_events_from(placement)
    if details is None and not is_known_task:
        require_whole_index(indexes, f"placement {hex_of(placement)}")
    return details
