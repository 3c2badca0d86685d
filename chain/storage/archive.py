"""Block archives: export blocks to a file, and import them with full verification.

An archive holds consecutive blocks of one chain, each with the justification that its node keeps for it, if any. In the
*binary* form a magic line is followed by frames, a four-byte length and canonical MessagePack: first an `ArchiveHead`,
then one `solvent.chain.network.messages.BlockData` per block. The *JSON* form holds the same bytes in hex, one object a
line, with the block's number and hash for readability. Importing executes every block and checks its seal, its slot,
its root and every justification, so that what the file proves final becomes final here as well.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, BinaryIO

from solvent.chain.consensus.slots import SlotClock, slot_of_header, verify_slot
from solvent.chain.effects import Effect
from solvent.chain.execution import Execution
from solvent.chain.importer import HOLD_SLOTS, noted_finality
from solvent.chain.ledger import Ledger
from solvent.chain.network.messages import BlockData
from solvent.chain.storage.views import Layer
from solvent.runtime.block import extrinsics_root, header_hash
from solvent.runtime.codec import U63, Hash, Record, decode, encode
from solvent.runtime.errors import CodecError, InvalidBlock, SolventError
from solvent.runtime.finality import InvalidJustification, decode_justification, verify_justification
from solvent.runtime.pallets import randomness, session, system
from solvent.runtime.state import State
from solvent.runtime.voters import VoterSet

MAGIC = b"solvent blocks 1\n"
MAX_FRAME = 16 * 1024 * 1024
MAX_UNPROVEN = 4096
"""Blocks in a row without a justification that an import goes along with: they are all held in memory."""


class ArchiveError(SolventError):
    """The file is not an archive, is damaged, or does not match this chain; the message names the block."""


class ArchiveHead(Record):
    """An archive's header: its chain's genesis hash, and the range of blocks that follow."""

    genesis: Hash
    first: U63
    last: U63


@dataclass(frozen=True, slots=True)
class Contents:
    """The result of scanning an archive: its blocks, the last justified one, and where it is damaged.

    ``broken`` is why the file ends early, and is empty for a complete file.
    """

    head: ArchiveHead
    last: int
    proven: int
    broken: str


# --- writing


def export_blocks(ledger: Ledger, first: int, last: int) -> Iterator[BlockData]:
    """Yield blocks of the best chain with their stored justifications. Raises `ArchiveError` if one is missing."""
    for number in range(first, last + 1):
        hash_ = ledger.hash_at(number)
        block = None if hash_ is None else ledger.block(hash_)
        if block is None:
            raise ArchiveError(f"block {number} is not in this database")
        proof = ledger.store.justification(number) if number <= ledger.finalized_number else None
        yield BlockData(block, proof or b"")


def write_head(file: BinaryIO, head: ArchiveHead, as_json: bool) -> None:
    """Start an archive."""
    if as_json:
        _write_line(file, {"format": MAGIC.decode().strip(), "head": "0x" + encode(head).hex()})
    else:
        file.write(MAGIC)
        _write_frame(file, encode(head))


def write_block(file: BinaryIO, data: BlockData, as_json: bool) -> None:
    """Add the next block to an archive."""
    if not as_json:
        _write_frame(file, encode(data))
        return
    header = data.block.header
    _write_line(
        file,
        {
            "number": header.number,
            "hash": "0x" + header_hash(header).hex(),
            "parentHash": "0x" + header.parent.hex(),
            "stateRoot": "0x" + header.state_root.hex(),
            "extrinsics": len(data.block.body),
            "isJustified": bool(data.justification),
            "data": "0x" + encode(data).hex(),
        },
    )


def _write_frame(file: BinaryIO, data: bytes) -> None:
    file.write(len(data).to_bytes(4, "big") + data)


def _write_line(file: BinaryIO, document: dict[str, Any]) -> None:
    file.write(json.dumps(document).encode() + b"\n")


# --- reading


def read_archive(file: BinaryIO) -> tuple[ArchiveHead, Iterator[BlockData]]:
    """Return the head of an archive of either form, and its blocks. Reading either raises `ArchiveError`."""
    records = _records(file)
    head = _decode(next(records, b""), ArchiveHead, "the file header")
    return head, _blocks(head, records)


def _blocks(head: ArchiveHead, records: Iterator[bytes]) -> Iterator[BlockData]:
    number = head.first
    for record in records:
        data = _decode(record, BlockData, f"block {number}")
        if data.block.header.number != number:
            raise ArchiveError(f"expected block {number} in the file, found block {data.block.header.number}")
        yield data
        number += 1
    if number <= head.last:
        raise ArchiveError(f"the file is truncated: it ends before block {number}, but should reach block {head.last}")


def _records(file: BinaryIO) -> Iterator[bytes]:
    start = file.read(1)
    if start == b"{":
        yield from _json_records(start + file.readline(MAX_FRAME), file)
        return
    if start + file.read(len(MAGIC) - 1) != MAGIC:
        raise ArchiveError("this file was not written by solvent export-blocks, or its format is from another release")
    while length := file.read(4):
        size = int.from_bytes(length, "big")
        if size > MAX_FRAME:
            raise ArchiveError(f"the file is damaged: it declares a block of {size} bytes")
        data = file.read(size)
        if len(length) < 4 or len(data) < size:
            raise ArchiveError("the file is truncated in the middle of a block")
        yield data


def _json_records(line: bytes, file: BinaryIO) -> Iterator[bytes]:
    field = "head"
    while line:
        try:
            yield bytes.fromhex(json.loads(line)[field].removeprefix("0x"))
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
            raise ArchiveError(f"a line of the file is damaged or truncated: {line[:40]!r}") from None
        field, line = "data", file.readline(2 * MAX_FRAME)


def _decode(data: bytes, kind: Any, what: str) -> Any:
    try:
        return decode(data, kind, MAX_FRAME)
    except CodecError as error:
        raise ArchiveError(f"{what} is damaged: {error}") from None


def survey(file: BinaryIO) -> Contents:
    """Scan an archive without verifying or executing it. Raises `ArchiveError` if it is empty."""
    head, blocks = read_archive(file)
    last, proven, broken = head.first - 1, 0, ""
    try:
        for data in blocks:
            last = data.block.header.number
            proven = last if data.justification else proven
    except ArchiveError as error:
        broken = str(error)
    return Contents(head, last, proven, broken)


# --- importing


class ArchiveImport:
    """The import of an archive's blocks into a ledger, one by one. Mutable. Commit each block's effects at once."""

    def __init__(self, ledger: Ledger, contents: Contents) -> None:
        """Start an import. Raises `ArchiveError` if the file is of another chain, or starts above the known blocks."""
        if contents.head.genesis != ledger.genesis_hash:
            raise ArchiveError(
                f"the file is for the chain with genesis 0x{contents.head.genesis.hex()[:16]}..., but this chain has "
                f"genesis 0x{ledger.genesis_hash.hex()[:16]}...; pass the matching genesis file with --chain"
            )
        if contents.head.first > ledger.head_number + 1:
            raise ArchiveError(
                f"the file starts with block {contents.head.first}, but the database ends at block "
                f"{ledger.head_number}; import the blocks in between first"
            )
        self._ledger, self._proven = ledger, contents.proven
        state = ledger.state()
        self._has_one_author = system.has_one_author(state)
        self._clock = SlotClock(system.parameters(state).block.slot_milliseconds)
        self.imported = 0

    def take(self, data: BlockData, now: float) -> list[Effect] | None:
        """Verify and execute a new block. Return None if it has to come from the network instead.

        Raises `ArchiveError` or `InvalidBlock`.
        """
        ledger, header = self._ledger, data.block.header
        hash_ = header_hash(header)
        effects: list[Effect] = []
        if header.number <= ledger.finalized_number:
            if ledger.store.hash_at(header.number) != hash_:
                raise ArchiveError(
                    f"block {header.number} of the file conflicts with the finalized block in the database"
                )
            return []
        if ledger.header(hash_) is None:
            if not self._has_one_author and not self._may_follow(data, now):
                return None
            effects += ledger.on_executed(self._execute(data), finalize=self._has_one_author)
            self.imported += 1
        if data.justification and not self._has_one_author:
            self._verify_justification(data.justification, hash_, header.number)
            effects += ledger.finalize(hash_, data.justification)
        return effects

    def _execute(self, data: BlockData) -> Layer:
        header = data.block.header
        if header.extrinsics_root != extrinsics_root(data.block.body):
            raise InvalidBlock(f"the body of block {header.number} does not match its header")
        execution = Execution(self._ledger, data.block)
        while execution.step():
            pass
        return execution.finish()

    def _may_follow(self, data: BlockData, now: float) -> bool:
        """Verify the slot claim as for a peer's block, and return whether to import the block. A recent block whose
        finality note the file does not prove could mislead, and is left to the network."""
        header = data.block.header
        number = header.number
        if number - self._ledger.finalized_number > MAX_UNPROVEN:
            raise ArchiveError(
                f"the file has no justification for any of the {MAX_UNPROVEN} blocks before block {number}"
            )
        parent = self._ledger.header(header.parent)
        if parent is None or not self._ledger.is_live(header.parent):
            raise ArchiveError(f"block {number} of the file does not extend any known block")
        slot = slot_of_header(header)
        if slot > self._clock.slot_at(now):
            raise InvalidBlock(f"block {number} is from a future slot; check this machine's clock")
        state = State(self._ledger.state_at(header.parent))
        verify_slot(header, parent, randomness.epoch_at(state, slot), system.parameters(state).consensus)
        is_fresh = slot > self._clock.slot_at(now) - HOLD_SLOTS
        return number <= self._proven or not is_fresh or noted_finality(data.block) <= self._ledger.finalized_number

    def _verify_justification(self, proof: bytes, hash_: bytes, number: int) -> None:
        state = State(self._ledger.state_at(self._ledger.finalized))
        voters = VoterSet(session.authorities_of(session.MEMBERS.get(state)))
        try:
            justification = decode_justification(proof)
            if (justification.target_hash, justification.target_number) != (hash_, number):
                raise InvalidJustification("it is for another block")
            set_id = session.current(state).set_id
            verify_justification(justification, voters, set_id, self._ledger.genesis_hash, self._ledger.verify)
        except (InvalidJustification, CodecError) as error:
            raise ArchiveError(f"the justification of block {number} is invalid: {error}") from None
