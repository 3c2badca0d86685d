"""Dry run of a runtime upgrade: re-execute existing blocks under the next version, and compare the results.

Nothing is written: every block is executed again on its parent's state, once as it was, and once after an upgrade.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from solvent.chain.ledger import Ledger
from solvent.chain.rules import Executive, apply_upgrade, executive_of, upgrade_steps
from solvent.chain.storage.maintenance import check_block
from solvent.runtime.block import Block, Extrinsic, Header, decode_extrinsic
from solvent.runtime.errors import InvalidExtrinsic, SolventError
from solvent.runtime.executive import Receipt
from solvent.runtime.pallets import system
from solvent.runtime.registry import PALLETS
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.versions import describe_version, is_draft_requested, newest_version
from solvent.runtime.salt import strip_salt
from solvent.runtime.state import State, Value


class NoNewerRuntime(SolventError):
    """This release has no newer runtime version to dry-run."""


@dataclass(frozen=True, slots=True)
class Difference:
    """An extrinsic that would have ended otherwise. ``before`` and ``after`` are ``ok`` or the name of an error."""

    block: int
    position: int
    call: str
    before: str
    after: str


@dataclass(frozen=True, slots=True)
class BlockDryRun:
    """The result of a block under the next runtime version. Fees are sums in units. ``entries`` counts the state
    entries that would differ, by storage item, apart from those that the migration changes."""

    extrinsics: int
    differences: tuple[Difference, ...]
    fee_before: int
    fee_after: int
    entries: Counter[str]


def next_version(ledger: Ledger) -> int:
    """Return the runtime version that the chain could upgrade to next. Raises `NoNewerRuntime`."""
    version = system.RUNTIME_VERSION.get(ledger.state())
    later = [known for known in (*DIGESTS, newest_version()) if known > version]
    if not later or system.is_draft(version):
        has_draft = is_draft_requested() or system.is_draft(version)
        hint = "" if has_draft else "; solvent --draft-runtime upgrade --try tries this build's draft"
        raise NoNewerRuntime(
            f"the chain runs runtime {describe_version(version)}, and this release has no newer runtime version to "
            f"try{hint}"
        )
    return later[0]


def _upgrade(state: State, version: int) -> Executive:
    apply_upgrade(state, upgrade_steps(system.RUNTIME_VERSION.get(state), version))
    return executive_of(version)


def try_migration(ledger: Ledger) -> Counter[str]:
    """Return how many entries of the best block's state the upgrade itself changes, by storage item."""
    state = ledger.state()
    _upgrade(state, next_version(ledger))
    return Counter(name_of_entry(key) for key in state.changes())


def recent_blocks(ledger: Ledger, count: int) -> Sequence[bytes]:
    """Return the hashes of the latest blocks of the active runtime version whose parents' states are not pruned."""
    version = system.RUNTIME_VERSION.get(ledger.state())
    hashes: list[bytes] = []
    for number in range(ledger.head_number, max(ledger.head_number - count, ledger.oldest_state()), -1):
        hash_ = ledger.hash_at(number)
        parent = ledger.hash_at(number - 1)
        if hash_ is None or parent is None or system.RUNTIME_VERSION.get(State(ledger.state_at(parent))) != version:
            break
        hashes.append(hash_)
    return hashes[::-1]


def try_block(ledger: Ledger, hash_: bytes, version: int) -> BlockDryRun:
    """Execute a stored block as it was, and under runtime ``version``. Raises the same errors as `check_block`."""
    layer = check_block(ledger, hash_)
    block = layer.block
    before = layer.outcome.receipts
    parent = ledger.header(block.header.parent)
    assert parent is not None
    state = State(ledger.state_at(block.header.parent))
    rules = _upgrade(state, version)
    migrated = state.changes().keys()
    after = list(_apply(rules, state, parent, block))
    extrinsics = [position for position, raw in enumerate(block.body) if isinstance(decode_extrinsic(raw), Extrinsic)]
    differences = []
    for position in extrinsics:
        result_before = describe_result(before[position])
        result_after = describe_result(after[position])
        if result_before != result_after:
            call = _call_of(block.body[position])
            differences.append(Difference(block.header.number, position, call, result_before, result_after))
    changes = state.changes()
    entries = Counter(
        name_of_entry(key)
        for key in (changes.keys() | layer.state.keys()) - migrated
        if changes.get(key, b"-") != layer.state.get(key, b"-")
    )
    return BlockDryRun(len(extrinsics), tuple(differences), sum(map(_fee, before)), sum(map(_fee, after)), entries)


def _apply(rules: Executive, state: State, parent: Header, block: Block) -> Iterator[Receipt | str]:
    """Return a receipt for each item of the body, or the reason why it cannot be included."""
    context = rules.initialize_block(state, parent, block.header.digest)
    for raw in block.body:
        try:
            yield rules.apply_extrinsic(context, raw, verified=True)
        except InvalidExtrinsic as error:
            yield error.code
    rules.finalize_block(context)


def _fee(end: Receipt | str) -> int:
    return 0 if isinstance(end, str) else end.fee


def describe_result(end: Receipt | str) -> str:
    """Describe an extrinsic's result in one word."""
    if isinstance(end, str):
        return end
    return "ok" if end.ok else f"{end.error.pallet}.{end.error.code}"


def name_of_entry(key: bytes) -> str:
    """Return the storage item that an entry of the state belongs to."""
    for pallet in PALLETS:
        for name, item in pallet.storage.items():
            if key.startswith(item.key if isinstance(item, Value) else item.prefix):
                return f"{pallet.name}.{name}"
    return "unknown"


def _call_of(raw: bytes) -> str:
    call = strip_salt(decode_extrinsic(raw).call)
    return f"{call.pallet}.{call.name}"
