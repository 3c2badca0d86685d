"""Inputs of the test vectors of the shared runtime modules. `vectors.py` evaluates this file; nothing imports it.

Each top-level expression is the input of one vector. The other statements are setup, and run first.
Add inputs freely. Recorded vectors keep using the setup, so never change what it computes, and never mutate its values.
"""

# ruff: noqa: B010, B018

from contextlib import suppress
from hashlib import shake_128
from typing import Annotated, Any, get_args

from solvent.runtime import (
    block,
    codec,
    commitments,
    crypto,
    errors,
    finality,
    hashing,
    known_answers,
    lottery,
    merkle,
    merkle_range,
    seals,
    state,
    trees,
    voters,
    votes,
    vrf,
)


def noise(size: int, label: object = "") -> bytes:
    """Return pseudorandom bytes that are the same in every Python version."""
    return shake_128(str(label).encode()).digest(size)


def hashes(count: int) -> list[bytes]:
    return [noise(32, index) for index in range(count)]


def flip(data: bytes, index: int = 0) -> bytes:
    return data[:index] + bytes([data[index] ^ 1]) + data[index + 1 :]


def ancestors(kind: type) -> list[str]:
    return [base.__name__ for base in kind.__mro__]


def is_decodable(value: Any, kind: Any) -> bool:
    try:
        codec.decode(codec.encode(value), kind)
    except errors.CodecError:
        return False
    return True


INTEGERS = (-1, 0, 255, 256, 2**32 - 1, 2**32, 2**63 - 1, 2**63, 2**64 - 1)
BYTE_STRINGS = tuple(bytes(size) for size in (0, 31, 32, 33, 63, 64, 65))
EDGE_VALUES = (*INTEGERS, *BYTE_STRINGS, "", "prevote", "precommit", True, None, 1.0, (), (b"",), (0,))


def accepted(kind: Any) -> str:
    """Return a digit for each of `EDGE_VALUES`: 1 if it decodes as this type."""
    return "".join(str(int(is_decodable(value, kind))) for value in EDGE_VALUES)


def layout(kind: type, *values: Any) -> tuple[bytes, dict[str, str]]:
    """Return a record's encoding and, for each field, which of `EDGE_VALUES` decode in its place."""
    record = kind(*values)
    fields = {}
    for name in kind.__struct_fields__:
        variants = [codec.replace(record, **{name: value}) for value in EDGE_VALUES]
        fields[name] = "".join(str(int(is_decodable(variant, kind))) for variant in variants)
    return codec.encode(record), fields


def damaged(items: tuple[bytes, ...]) -> list[tuple[bytes, ...]]:
    """Return a proof's items with one added, and with each one dropped, cut, changed or replaced."""
    variants = [(*items, bytes(32))]
    for index, item in enumerate(items):
        changes = [(), (item[1:],), (item + b"\0",), (b"",), (b"\x01",), (bytes(32),), (bytes(64),), (b"\xff" * 64,)]
        variants += [(*items[:index], *change, *items[index + 1 :]) for change in changes]
    return [variant for variant in variants if variant != items]


SEED = noise(32, "seed")
KEY = crypto.public_key(SEED)
GENESIS = noise(32, "genesis")
HASH = noise(32, "hash")

# --- errors: the executive catches by class, and events name the class or its code

ancestors(errors.SolventError)
ancestors(errors.CodecError)
ancestors(errors.ProgramError)
ancestors(errors.InvalidBlock)
ancestors(errors.InvalidExtrinsic)
ancestors(errors.DispatchError)
ancestors(errors.VmHalt)
sorted(kind.__name__ for kind in errors.DEFECTS)
(errors.DispatchError.pallet, errors.DispatchError.code)
(errors.InvalidExtrinsic("expired", "text").code, str(errors.InvalidExtrinsic("expired", "text")))
(str(errors.VmHalt("text")), str(errors.DispatchError("text")), str(errors.ProgramError("text")))

# --- codec


class Pair(codec.Record):
    number: codec.U32
    data: bytes


class Twin(codec.Record):
    number: codec.U32
    data: bytes


codec.MAX_BYTES
accepted(codec.U8)
accepted(codec.U32)
accepted(codec.U63)
accepted(codec.U64)
accepted(codec.Hash)
accepted(codec.AccountId)
accepted(codec.Signature)
accepted(Annotated[int, codec.Bounds(ge=255, le=256)])
accepted(Annotated[bytes, codec.Bounds(min_length=32, max_length=63)])
[accepted(kind) for kind in (int, bool, str, bytes, tuple[int, ...], bytes | None)]
[codec.encode(2**bits + step) for bits in (0, 7, 8, 16, 32, 63) for step in (-1, 0)]
[codec.encode(-(2**bits) - step) for bits in (0, 5, 7, 15, 31) for step in (0, 1)]
[codec.encode(bytes(size))[:5] for size in (0, 255, 256, 65535, 65536)]
[codec.encode("a" * size)[:5] for size in (0, 31, 32, 255, 256, 65535, 65536)]
[codec.encode((0,) * size)[:5] for size in (0, 15, 16, 65535, 65536)]
codec.encode((True, False, None, "é", [1], Pair(1, b"x")))
codec.encode(2**64)
codec.encode(-(2**63) - 1)
codec.encode(object())
codec.encode("\ud800")
layout(Pair, 1, b"x")
codec.decode(codec.encode(Twin(1, b"x")), Pair | Twin)
codec.decode(codec.encode(Twin(1, b"x")), Pair)
codec.decode(codec.encode(("Pair", 1)), Pair)
codec.decode(codec.encode(("Pair", 1, b"x", 2)), Pair)
codec.decode(codec.encode({"number": 1, "data": b"x"}), Pair)
codec.decode(b"", int)
codec.decode(b"\x05\x00", int)
codec.decode(b"\xcd\x00\x05", int)
codec.decode(b"\xd0\x05", int)
codec.decode(b"\xc1", int)
codec.decode(b"\xc5\x00\x01x", bytes)
codec.decode(b"\xc4\x02x", bytes)
codec.decode(b"\xa1\xff", str)
codec.decode(b"\xdc\x00\x01\x00", tuple[int, ...])
codec.decode(b"\xc4\x01x", bytes, 3)
codec.decode(b"\xc4\x01x", bytes, 2)
[is_decodable(bytes(2**23 - 5 + excess), bytes) for excess in (0, 1)]
codec.replace(Pair(1, b"x"), number=-1)
codec.replace(Pair(1, b"x"), unknown=1)
setattr(Pair(1, b"x"), "number", 2)
(Pair(1, b"x") == Pair(1, b"x"), Pair(1, b"x") == Twin(1, b"x"), len({Pair(1, b"x"), Pair(1, b"x")}))
(issubclass(Pair, codec.Record), repr(Pair(1, b"x")))

# --- hashing

hashing.HASH_BYTES
[hashing.hash_rows(b"tag", noise(size), 64) for size in (0, 1, 63, 64, 65)]
[hashing.hash_rows(b"tag", noise(row * 9 + 1), row) for row in (1, 32, 127, 128, 129, 256, 4096, 4097)]
[hashing.hash_rows(b"tag", noise(64 * count), 64) for count in range(1, 20)]
[hashing.hash_rows(tag, b"data", 4) for tag in (b"", b"sixteen byte tag")]
[hashing.hash_rows(b"tag", data, 8) for data in (bytearray(noise(16)), memoryview(noise(16)).cast("I"))]
hashing.hash_rows(b"a tag of 17 bytes", b"data", 4)
hashing.hash_rows(b"tag", b"data", 0)
hashing.hash_each(b"tag", noise(100), 64)
[hashing.split_hashes(noise(size)) for size in (0, 32, 33)]
len(hashing.view_bytes(memoryview(noise(16)).cast("I")))

# --- trees

WIDTHS = (0, 1, 2, 3, 4, 5, 7, 8, 9, 63, 64, 65, 130)
TREE = trees.Tree(hashes(130))
POSITIONS = ((0, 0), (1, 64), (3, 16), (6, 0), (6, 2), (6, 3), (7, 0), (7, 1), (8, 0))

trees.FAN_LEVELS
trees.NODE
trees.PADDING
trees.hash_tagged(b"", b"")
trees.hash_tagged(b"sixteen byte tag", noise(200))
trees.hash_tagged(b"a tag of 17 bytes", b"")
[trees.hash_pair(HASH, GENESIS), trees.hash_pair(b"", b"x")]
[trees.depth_of(width) for width in (-1, *WIDTHS, 2**63 - 1, 2**63 + 1)]
[trees.Tree(hashes(width)).root for width in WIDTHS]
[trees.Tree(hashes(width), 6).root for width in WIDTHS]
[(tree.width, tree.depth, tree.levels) for tree in (trees.Tree([]), trees.Tree(hashes(5)))]
[trees.root_of(iter(hashes(width))) for width in WIDTHS]
[trees.root_of_joined(b"".join(hashes(width))) for width in WIDTHS]
trees.climb(b"".join(hashes(5)), 2, 3)
[TREE.node(*position) for position in POSITIONS]
TREE.node(9, 0)
[TREE.path(index) for index in (0, 1, 64, 129, 130)]
[TREE.descendants(*position) for position in POSITIONS]
[trees.real_width(width, *position) for width in (0, 1, 130, 2**40) for position in POSITIONS]
[trees.root_of_descendants(TREE.descendants(*position), *position) for position in POSITIONS]
trees.root_of_descendants([b"short"], 1, 0)
trees.root_of_descendants(hashes(3), 1, 0)
trees.root_of_descendants(hashes(4), 1, 0)
[trees.verify_path(TREE.root, 130, index, TREE.node(0, index), TREE.path(index)) for index in (0, 77, 129, 130)]
[trees.verify_path(TREE.root, 130, index, TREE.node(0, 0), TREE.path(0)) for index in (-256, -1, 1, 256)]
[trees.verify_path(TREE.root, width, 0, TREE.node(0, 0), TREE.path(0)) for width in (0, 128, 129, 256, 257)]
any(trees.verify_path(TREE.root, 130, 5, TREE.node(0, 5), path) for path in damaged(TREE.path(5)))
trees.verify_path(TREE.root, 130, 0, TREE.node(1, 0), TREE.path(0)[1:])
trees.verify_path(HASH, 1, 0, HASH, ())

# --- commitments

SIZES = (0, 1, 4095, 4096, 4097, 8192, 3 * 4096 + 4)

commitments.CHUNK_BYTES
commitments.ITEM_BYTES
commitments.EMPTY_STATE_ROOT
[commitments.element_count(shape) for shape in ((), (0,), (2, 3), (2**40, 2**40), (-2, 3))]
[commitments.tensor_bytes(dtype, (2, 3)) for dtype in ("f32", "i32", "u32", "u8")]
commitments.tensor_bytes("f16", (1,))
[commitments.chunk_count(size) for size in (-1, *SIZES, 2**63 - 1)]
[commitments.chunk_leaf(noise(size)) for size in SIZES]
[commitments.chunk_leaves(noise(size)) for size in SIZES]
[commitments.tensor_root(noise(size)) for size in SIZES]
commitments.tensor_root(memoryview(noise(8200)).cast("I"))
[commitments.tensor_tree(noise(size)).levels for size in SIZES]
[list(commitments.sample_roots(noise(size * 3), 3)) for size in SIZES]
[list(commitments.sample_roots(noise(4 * count), count)) for count in (0, 256, 257)]
[commitments.state_leaf("é.weight", "f32", shape, HASH) for shape in ((), [2, 3])]
commitments.state_tree([(name, "f32", (2,), HASH) for name in "cab"]).root
commitments.data_tree([hashes(2), hashes(3)]).root
commitments.registers_leaf(noise(256))

# --- crypto

SIGNATURE = crypto.sign(SEED, b"message")
ADDRESS = crypto.to_ss58(KEY)
NOT_A_POINT = b"\x02" + bytes(31)
BOX_FOR_KEY = bytes.fromhex(
    "1d4d20ba10258f8176d178c129dc6712efb38a09537fe59547d29668904f865239d27eb55338764457af9ad625ae0608a05089d3bf8878"
)

(crypto.SS58_PREFIX, ancestors(crypto.KeyFormatError))
(crypto.KEY_BYTES, crypto.BASE58, ancestors(crypto.NotForThisKey))
(ancestors(crypto.WrongPassword), ancestors(crypto.PointError))
crypto.public_key(SEED)
crypto.public_key(SEED[1:])
[crypto.sign(SEED, message) for message in (b"", b"message")]
[crypto.verify(KEY, SIGNATURE, message) for message in (b"message", b"", b"messagf")]
[crypto.verify(key, SIGNATURE, b"message") for key in (b"", KEY[1:], KEY + b"\0", flip(KEY), bytes(32))]
[crypto.verify(KEY, signature, b"message") for signature in (b"", flip(SIGNATURE), flip(SIGNATURE, 32), bytes(64))]
(crypto.verify(KEY, SIGNATURE + b"m", b"essage"), crypto.verify(KEY, SIGNATURE[:63], SIGNATURE[63:] + b"message"))
[crypto.derive_seed(uri) for uri in ("//Alice", "//Alice//stash", "//é", "//٣", "//0", "//007")]
[crypto.derive_seed("//" + str(number)) for number in (2**64 - 1, 2**64)]
[crypto.derive_seed("//" + "a" * size) for size in (31, 32, 63, 64, 1022)]
[crypto.derive_seed("0x" + SEED.hex() + path) for path in ("", "//a")]
crypto.derive_seed("//" + "a" * 1023)
crypto.derive_seed("")
crypto.derive_seed("//")
crypto.derive_seed("//Alice/soft")
crypto.derive_seed(SEED.hex())
crypto.derive_seed("0x00")
crypto.derive_seed("0x" + "z" * 64)
[crypto.to_ss58(account) for account in (KEY, bytes(32), b"\xff" * 32)]
crypto.to_ss58(bytes(31))
crypto.to_ss58(bytes(33))
[crypto.from_ss58("1" * zeros + ADDRESS) for zeros in (0, 1, 2)]
crypto.from_ss58("111" + ADDRESS)
crypto.from_ss58("")
crypto.from_ss58(ADDRESS[:-1] + "0")
crypto.from_ss58(ADDRESS[:-1] + "1")
crypto.from_ss58("z" * 50)
crypto.from_ss58("15oF4uVJwmo4TdGW7VfQxNLavjCXviqxT9S1MgbjMNHr6Sp5")
crypto.stretch_password(b"password", noise(16), 1, 8192)
crypto.seal_box(HASH, noise(24), b"message")
crypto.open_box(HASH, noise(24), crypto.seal_box(HASH, noise(24), b"message"))
crypto.open_box(GENESIS, noise(24), crypto.seal_box(HASH, noise(24), b"message"))
[crypto.mask(HASH, noise(size)) for size in (0, 1, 32, 33, 4096)]
crypto.mask(HASH[1:], b"data")
crypto.open_sealed(SEED, BOX_FOR_KEY)
crypto.open_sealed(SEED, crypto.seal_for(KEY, b"message"))
crypto.open_sealed(HASH, BOX_FOR_KEY)
crypto.open_sealed(SEED, b"")
crypto.seal_for(bytes(32), b"message")
(crypto.add_points(KEY, KEY), crypto.subtract_points(KEY, KEY))
crypto.add_points(KEY, NOT_A_POINT)
crypto.subtract_points(KEY, NOT_A_POINT)
(crypto.multiply_point(HASH, KEY), crypto.multiply_base(HASH))
crypto.multiply_point(HASH, bytes(32))
crypto.multiply_base(bytes(32))
(crypto.reduce_scalar(b"\xff" * 64), crypto.multiply_add_scalars(*hashes(3)))

# --- vrf

VRF_PROOF = vrf.prove(SEED, b"alpha")
UNREDUCED = (int.from_bytes(VRF_PROOF[48:], "little") + vrf.GROUP_ORDER).to_bytes(32, "little")

(vrf.PROOF_BYTES, vrf.GROUP_ORDER)
[vrf.prove(SEED, noise(size)) for size in range(8)]
[vrf.verify(KEY, alpha, VRF_PROOF) for alpha in (b"alpha", b"")]
[vrf.verify(key, b"alpha", VRF_PROOF) for key in (KEY[1:], NOT_A_POINT, bytes(32), b"\xff" * 32)]
[vrf.verify(KEY, b"alpha", flip(VRF_PROOF, index)) for index in (0, 32, 47, 48)]
[vrf.verify(KEY, b"alpha", proof) for proof in (b"", VRF_PROOF + b"\0", bytes(80), VRF_PROOF[:48] + UNREDUCED)]
vrf.output(VRF_PROOF)
vrf.output(VRF_PROOF[1:])
vrf.output(NOT_A_POINT + bytes(48))

# --- known_answers: signatures and proofs on which Ed25519 libraries disagree

[(known.is_valid, known.message, known.key, known.proof) for known in known_answers.KNOWN_ANSWERS[:16]]
[known_answers.is_valid(known) for known in known_answers.KNOWN_ANSWERS[:16]]
known_answers.validate_library()
ancestors(known_answers.WrongLibrary)

# --- lottery

(lottery.OUTPUT_BITS, lottery.GUARD_BITS, ancestors(lottery.InvalidLottery))
lottery.slot_input(HASH, 3, 2**40)
[lottery.threshold(stake, 1000, 1, 4) for stake in (0, 1, 333, 999, 1000)]
[lottery.threshold(1, 3, chance, 10**9) for chance in (0, 1, 5 * 10**8, 10**9 - 1, 10**9)]
[lottery.threshold(stake, 2**63 - 1, 1, 4) for stake in (1, 2**63 - 2)]
lottery.threshold(0, 1, 1, 1)
lottery.threshold(-1, 1, 1, 4)
lottery.threshold(2, 1, 1, 4)
lottery.threshold(0, 0, 1, 4)
lottery.threshold(1, 1, 5, 4)
lottery.threshold(1, 1, 0, 0)
[lottery.is_primary(bytes(31) + b"\x05" + b"\xff" * 32, threshold) for threshold in (0, 5, 6, 2**256)]
[lottery.secondary_author(HASH, slot, range(7)) for slot in range(20)]
lottery.secondary_author(HASH, 0, ())

# --- block

CALL = block.Call("system", "remark", b"\x90")
ERA = block.Era(64, 5)
EXTRINSIC = block.sign_extrinsic(SEED, CALL, 1, 2, ERA, GENESIS, HASH, 3)
SLOT = block.Slot(7, KEY)
OUTPUT = block.BeaconOutput(b"output", b"proof")
NEXT = block.NextAuthorities(1, (block.Authority(KEY, 5),))
SEAL = block.Seal(bytes(64))


def header(*digest: Any, parent: bytes = HASH, number: int = 9) -> Any:
    return block.Header(parent, number, noise(32, "state"), noise(32, "body"), digest)


(block.MIN_ERA_PERIOD, block.MAX_ERA_PERIOD, block.ZERO_HASH, block.IMMORTAL)
layout(block.Call, "system", "remark", b"\x90")
layout(block.Era, 64, 5)
layout(block.SigningPayload, CALL, KEY, 1, ERA, 2, GENESIS, HASH, 3)
layout(block.Extrinsic, CALL, KEY, 1, ERA, 2, SIGNATURE)
layout(block.Inherent, CALL)
layout(block.Slot, 7, KEY)
layout(block.BeaconOutput, b"output", b"proof")
layout(block.Authority, KEY, 5)
layout(block.NextAuthorities, 1, NEXT.authorities)
layout(block.Seal, SIGNATURE)
layout(block.Header, HASH, 9, GENESIS, KEY, (SLOT, OUTPUT, NEXT, SEAL))
layout(block.Block, header(SLOT), (b"a", b""))
sorted(kind.__name__ for kind in get_args(block.DigestItem))
[block.Era(period, 0).is_valid() for period in (0, 1, 2, 4, 6, 65536, 131072)]
[block.Era(*pair).is_valid() for pair in ((0, 1), (4, 3), (4, 4), (4096, 1), (8192, 1), (8192, 2), (65536, 8))]
[(ERA.birth(number), ERA.death(number)) for number in (0, 5, 68, 69, 2**40)]
(block.IMMORTAL.birth(9), block.IMMORTAL.death(9))
[block.mortal_era(period, 1234567) for period in (0, 4, 5, 4096, 4097, 65536, 10**6)]
block.sign_extrinsic(SEED, CALL, 1, 2, ERA, GENESIS, HASH, 3).signature
block.signing_message(EXTRINSIC, GENESIS, HASH, 3)
block.decode_extrinsic(codec.encode(EXTRINSIC))
block.decode_extrinsic(codec.encode(block.Inherent(CALL)))
block.decode_extrinsic(codec.encode(EXTRINSIC) + b"\0")
block.decode_extrinsic(codec.encode(CALL))
block.decode_extrinsic(b"")
block.extrinsic_hash(b"raw")
[block.extrinsics_root(hashes(count)) for count in (0, 1, 2, 3, 17)]
block.header_hash(header(SLOT, OUTPUT, NEXT, SEAL))
[block.seal_message(header(*digest), GENESIS) for digest in ((SLOT,), (SLOT, SEAL), (SEAL, SLOT, SEAL, NEXT))]
block.slot_of((SLOT, OUTPUT, SEAL))
block.slot_of(())
block.slot_of((OUTPUT, SLOT))
block.slot_of((SLOT, SLOT))
[block.output_of(digest) for digest in ((), (SLOT,), (SLOT, NEXT, OUTPUT))]
block.output_of((SLOT, OUTPUT, OUTPUT))
[block.logs_of(digest) for digest in ((), (SEAL,), (SLOT, OUTPUT), (SLOT, OUTPUT, NEXT, SEAL), (SLOT, NEXT))]
block.logs_of((OUTPUT, SLOT, NEXT, OUTPUT, SEAL, SEAL))
block.genesis_header(HASH)

# --- seals

VALID_SEAL = block.Seal(crypto.sign(SEED, block.seal_message(header(SLOT), GENESIS)))

seals.validate_seal(header(SLOT, VALID_SEAL), GENESIS)
seals.validate_seal(header(SLOT, VALID_SEAL), HASH)
seals.validate_seal(header(SLOT, VALID_SEAL, number=10), GENESIS)
seals.validate_seal(header(SLOT, VALID_SEAL, VALID_SEAL), GENESIS)
seals.validate_seal(header(SLOT, VALID_SEAL, NEXT), GENESIS)
seals.validate_seal(header(SLOT), GENESIS)
seals.validate_seal(header(VALID_SEAL), GENESIS)
seals.validate_seal(header(SLOT, SEAL), GENESIS, lambda key, signature, message: True)

# --- votes

VOTE = votes.Vote("prevote", 1, 2, HASH, 3)
SIGNED_VOTE = votes.sign_vote(SEED, GENESIS, VOTE)

layout(votes.Vote, "prevote", 1, 2, HASH, 3)
layout(votes.SignedVote, VOTE, KEY, SIGNATURE)
votes.vote_message(GENESIS, VOTE)
votes.sign_vote(SEED, GENESIS, VOTE).signature
[votes.verify_vote(genesis, SIGNED_VOTE) for genesis in (GENESIS, HASH)]
votes.verify_vote(GENESIS, codec.replace(SIGNED_VOTE, vote=codec.replace(VOTE, stage="precommit")))
votes.verify_vote(GENESIS, codec.replace(SIGNED_VOTE, voter=HASH))

# --- voters

VOTER_SEEDS = hashes(5)
AUTHORITIES = tuple(block.Authority(crypto.public_key(seed), 1) for seed in VOTER_SEEDS[:4])
VOTERS = voters.VoterSet(AUTHORITIES)


def weighted(*weights: int) -> list[Any]:
    return [block.Authority(noise(32, index), weight) for index, weight in enumerate(weights)]


(voters.MAX_VOTERS, ancestors(voters.InvalidAuthorities))
[voters.VoterSet(weighted(total)).faulty for total in (1, 2, 3, 4, 6, 7, 2**63 - 1)]
[voters.VoterSet(weighted(1, weight)).quorum for weight in (1, 2, 3, 5, 6, 99)]
len(voters.VoterSet(weighted(*[1] * 1024)))
voters.VoterSet(weighted(*[1] * 1025))
voters.VoterSet(())
voters.VoterSet(weighted(1, 0))
voters.VoterSet(weighted(1) * 2)
(VOTERS.total, KEY in VOTERS, AUTHORITIES[0].key in VOTERS, VOTERS.weight(AUTHORITIES[0].key))
VOTERS.weight(KEY)
[VOTERS.primary(round_) for round_ in (0, 3, 4)]
[VOTERS.distance_from_primary(AUTHORITIES[1].key, round_) for round_ in range(5)]

# --- finality

TARGET = header(SLOT)
CHILD = header(SLOT, parent=block.header_hash(TARGET), number=10)
GRANDCHILD = header(SLOT, parent=block.header_hash(CHILD), number=11)
TRUSTED = finality.TrustedSet(8, HASH, 0, AUTHORITIES)


def precommit(voter: int, target: Any = TARGET, **changes: Any) -> Any:
    vote = votes.Vote("precommit", 0, 2, block.header_hash(target), target.number)
    return votes.sign_vote(VOTER_SEEDS[voter], GENESIS, codec.replace(vote, **changes))


def justify(*more: Any, target: Any = TARGET, ancestry: tuple[Any, ...] = ()) -> Any:
    """Return a justification by voters 0 and 1, which is one vote short of the quorum, and by ``more``."""
    precommits = [precommit(0, target), precommit(1, target), *more]
    precommits.sort(key=lambda signed: (signed.voter, signed.vote.target_hash))
    return finality.Justification(0, 2, block.header_hash(target), target.number, tuple(precommits), ancestry)


def step(*digest: Any) -> tuple[Any, bytes]:
    target = header(*digest)
    return target, codec.encode(justify(precommit(2, target), target=target))


FINAL = justify(precommit(2))
IN_SET = (VOTERS, 0, GENESIS)

(finality.MAX_JUSTIFICATION_BYTES, finality.MAX_ANCESTRY, ancestors(finality.InvalidJustification))
layout(finality.Justification, 0, 2, HASH, 9, (SIGNED_VOTE,), (CHILD,))
layout(finality.TrustedSet, 8, HASH, 0, AUTHORITIES)
finality.decode_justification(codec.encode(FINAL))
finality.decode_justification(codec.encode(FINAL)[:-1])
finality.verify_justification(FINAL, *IN_SET)
finality.verify_justification(FINAL, VOTERS, 1, GENESIS)
finality.verify_justification(FINAL, VOTERS, 0, HASH)
finality.verify_justification(FINAL, VOTERS, 0, HASH, lambda key, signature, message: True)
finality.verify_justification(codec.replace(FINAL, precommits=FINAL.precommits[::-1]), *IN_SET)
finality.verify_justification(codec.replace(FINAL, precommits=FINAL.precommits * 3), *IN_SET)
finality.verify_justification(justify(), *IN_SET)
finality.verify_justification(justify(precommit(2), precommit(2)), *IN_SET)
finality.verify_justification(justify(precommit(2), precommit(4)), *IN_SET)
finality.verify_justification(justify(precommit(2, stage="prevote")), *IN_SET)
finality.verify_justification(justify(precommit(2, round=3)), *IN_SET)
finality.verify_justification(justify(precommit(2, set_id=1)), *IN_SET)
finality.verify_justification(justify(precommit(2, target_number=10)), *IN_SET)
finality.verify_justification(justify(precommit(2, CHILD)), *IN_SET)
finality.verify_justification(justify(precommit(2), ancestry=(CHILD,)), *IN_SET)
finality.verify_justification(justify(precommit(2), ancestry=(CHILD,) * 1025), *IN_SET)
finality.verify_justification(justify(precommit(2, GRANDCHILD), ancestry=(CHILD, GRANDCHILD)), *IN_SET)
finality.verify_justification(justify(precommit(2, GRANDCHILD), ancestry=(GRANDCHILD, CHILD)), *IN_SET)
finality.verify_justification(justify(precommit(2, CHILD), precommit(2, GRANDCHILD)), *IN_SET)
finality.verify_justification(justify(precommit(2), precommit(2, CHILD), precommit(2, GRANDCHILD)), *IN_SET)
finality.verify_justification(justify(precommit(1, CHILD)), *IN_SET)
finality.follow_step(TRUSTED, *step(SLOT), GENESIS)
finality.follow_step(TRUSTED, *step(SLOT, NEXT), GENESIS)
finality.follow_step(TRUSTED, *step(SLOT), HASH)
finality.follow_step(TRUSTED, *step(SLOT, NEXT, NEXT), GENESIS)
finality.follow_step(TRUSTED, *step(SLOT, codec.replace(NEXT, set_id=2)), GENESIS)
finality.follow_step(TRUSTED, *step(SLOT, codec.replace(NEXT, authorities=())), GENESIS)
finality.follow_step(TRUSTED, CHILD, codec.encode(FINAL), GENESIS)
finality.follow_step(codec.replace(TRUSTED, number=9), *step(SLOT), GENESIS)

# --- merkle

ENTRIES = {bytes([index]): noise(index) for index in range(40)}
STORED = merkle.update({}.get, ENTRIES)
GET_NODE = STORED.nodes.get
ROOT_ONLY = {b"\0": STORED.nodes[b"\0"]}.get
QUERY = {b"\x01": ENTRIES[b"\x01"], b"\x00": b"", b"absent": None}
PROOF = merkle.prove(GET_NODE, [b"\x01"])


def contents(update: Any) -> tuple[bytes, list[Any]]:
    return update.root, sorted(update.nodes.items())


(merkle.KEY_BITS, merkle.EMPTY, merkle.EMPTY_ROOT, ancestors(merkle.MerkleError))
layout(merkle.Proof, (b"", HASH))
(merkle.hash_place(b"key"), merkle.hash_value(b"value"), merkle.hash_inner(HASH, GENESIS))
[merkle.hash_half(noise(size)) for size in (0, 32, 64)]
[merkle.node_path(*position) for position in ((0, 0), (1, 1), (8, 255), (9, 256), (255, 1))]
merkle.read_node(b"\x20" + noise(32), 0, 0)
merkle.read_node(b"\x01" + noise(33), 0, 0)
merkle.read_node(b"\x20" + noise(33), 0, 0)
merkle.read_node(None, 0, 0)
merkle.root_of_node(GET_NODE(b"\0"))
[merkle.root_of(dict(list(ENTRIES.items())[:count])) for count in (0, 1, 2, 3, 40)]
contents(merkle.update({}.get, {}))
contents(merkle.update({}.get, ENTRIES))
contents(merkle.update(GET_NODE, {b"\x01": b"new", b"\x02": None, b"absent": None, b"added": b""}))
contents(merkle.update(GET_NODE, dict.fromkeys(hashes(40), b"added")))
[contents(merkle.update(GET_NODE, dict.fromkeys(list(ENTRIES)[kept:]))) for kept in (0, 1, 2, 20)]
merkle.update(ROOT_ONLY, {b"\x01": None})
merkle.prove(GET_NODE, [*QUERY, b"\x01"])
merkle.prove({}.get, [b"absent"])
merkle.prove(ROOT_ONLY, [b"\x01"])
[merkle.verify_proof(STORED.root, b"\x01", value, PROOF) for value in (ENTRIES[b"\x01"], b"", None)]
merkle.verify_proof(HASH, b"\x01", ENTRIES[b"\x01"], PROOF)
all(merkle.verify_proof(STORED.root, key, None, merkle.prove(GET_NODE, [key])) for key in hashes(20))
any(merkle.verify_proof(STORED.root, key, b"", merkle.prove(GET_NODE, [key])) for key in hashes(20))
any(merkle.verify_proof(STORED.root, b"\x01", ENTRIES[b"\x01"], merkle.Proof(bad)) for bad in damaged(PROOF.items))
merkle.verify_proof(HASH, b"key", None, merkle.Proof((b"\x01",) * 600))
merkle.verify_multiproof(STORED.root, QUERY, merkle.prove(GET_NODE, list(QUERY)))
merkle.verify_multiproof(STORED.root, QUERY, PROOF)
merkle.verify_multiproof(merkle.EMPTY_ROOT, {}, merkle.Proof((bytes(32), bytes(32))))

# --- merkle_range

LEAVES = list(merkle_range.leaves_between(GET_NODE, 0, 2**256 - 1))
SPAN = (LEAVES[5][0], LEAVES[9][0])
SPANS = ((0, 2**256 - 1), (0, 0), (0, 2**255 - 1), SPAN, (SPAN[0] + 1, SPAN[1] - 1), (SPAN[0], SPAN[0]))
RANGE_PROOF = merkle_range.prove_range(GET_NODE, *SPAN)


def range_of(first: int, last: int) -> tuple[Any, ...]:
    leaves = list(merkle_range.leaves_between(GET_NODE, first, last))
    return first, last, leaves, merkle_range.prove_range(GET_NODE, first, last)


merkle_range.LAST_PLACE
layout(merkle_range.RangeProof, (b"", HASH))
[list(merkle_range.leaves_between(GET_NODE, *span)) for span in SPANS]
list(merkle_range.leaves_between({}.get, *SPAN))
list(merkle_range.leaves_between(ROOT_ONLY, *SPAN))
[merkle_range.prove_range(GET_NODE, *span) for span in SPANS]
merkle_range.prove_range({}.get, *SPAN)
[merkle_range.verify_range(STORED.root, *range_of(*span)) for span in (*SPANS, (1, 0), (-1, 0), (0, 2**256))]
merkle_range.verify_range(HASH, *range_of(*SPAN))
[
    merkle_range.verify_range(STORED.root, *SPAN, leaves, RANGE_PROOF)
    for leaves in (LEAVES[5:10], LEAVES[6:10], LEAVES[5:9], LEAVES[4:10], LEAVES[5:11], LEAVES[9:4:-1], [])
]
any(
    merkle_range.verify_range(STORED.root, *SPAN, LEAVES[5:10], merkle_range.RangeProof(items))
    for items in damaged(RANGE_PROOF.items)
)
merkle_range.verify_range(HASH, 0, 0, [], merkle_range.RangeProof((b"\x01",) * 600))

# --- state

COMMITTED = {b"a1": b"1", b"a3": b"3", b"a5": b"", b"b1": b"4"}


def overlay() -> Any:
    return state.State(state.MemoryBackend(COMMITTED))


def use_backend(backend: Any) -> list[Any]:
    backend.apply({b"a1": None, b"absent": None, b"a2": b""})
    return [backend.entries, backend.get(b"a1"), list(backend.keys(b"a")), list(backend.keys(b"", b"a3"))]


def use_overlay(storage: Any) -> list[Any]:
    storage.put(b"a2", b"2")
    storage.put(b"a3", b"3")
    storage.put(b"a0", b"")
    storage.delete(b"a1")
    storage.delete(b"absent")
    values = [storage.get(key) for key in (b"a0", b"a1", b"a2", b"a5", b"absent")]
    return [values, list(storage.keys(b"a")), list(storage.keys(b"", b"a2")), storage.changes()]


def write_while_listing(storage: Any) -> list[bytes]:
    visited = []
    for key in storage.keys(b"a"):
        visited.append(key)
        storage.delete(b"a3")
        storage.put(b"a4", b"late")
    return visited


def nest_transactions(storage: Any, error: type[BaseException]) -> list[Any]:
    with storage.transaction():
        storage.put(b"a1", b"outer")
        with suppress(error), storage.transaction():
            storage.put(b"a1", b"inner")
            storage.delete(b"a3")
            with storage.transaction():
                storage.put(b"a2", b"innermost")
            inside = [storage.get(b"a1"), list(storage.keys(b"a"))]
            raise error
    return [inside, list(storage.keys(b"a")), storage.changes()]


def fail_transaction(storage: Any) -> None:
    with storage.transaction():
        raise errors.DispatchError("text")


def use_value(value: Any) -> list[Any]:
    storage = overlay()
    seen = [value.key, value.get(storage)]
    for number in (0, 300):
        value.put(storage, number)
        seen += [value.get(storage), storage.changes()]
    value.delete(storage)
    return [*seen, value.get(storage), storage.changes()]


def use_map(table: Any) -> list[Any]:
    storage = overlay()
    for key in range(8):
        table.put(storage, key, bytes(key))
    table.delete(storage, 3)
    lookups = [(table.get(storage, key), table.contains(storage, key)) for key in (0, 3, 7, 9)]
    return [lookups, list(table.keys(storage)), list(table.items(storage)), storage.changes()]


def store_unchecked(value: Any, content: Any) -> Any:
    storage = overlay()
    value.put(storage, content)
    return value.get(storage)


state.PREFIX_BYTES
state.storage_prefix("pallet", "name")
list(state.merge_keys(iter([b"a1", b"a3"]), [b"a2", b"a3", b"a5"], COMMITTED.get))
use_backend(state.MemoryBackend(COMMITTED))
state.MemoryBackend().entries
use_overlay(state.State(state.MemoryBackend(COMMITTED)))
write_while_listing(overlay())
nest_transactions(overlay(), errors.DispatchError)
nest_transactions(overlay(), KeyboardInterrupt)
fail_transaction(overlay())
use_value(state.Value("pallet", "name", codec.U32, 7))
store_unchecked(state.Value("pallet", "name", codec.U8, 7), 256)
use_map(state.Map[int, bytes]("pallet", "name", codec.U32, bytes))
state.Map("pallet", "name", Pair, bytes).key(Pair(1, b"x"))
state.Map("pallet", "name", codec.U8, bytes).decode_key(bytes(32) + b"\xcd\x01\x00")
state.Map("pallet", "name", codec.U8, bytes).decode_value(b"\x01")
[getattr(state.Value[int]("pallet", "name", int, 7), name) for name in ("pallet", "name", "default")]
[getattr(state.Map("pallet", "name", int, int), name) for name in ("pallet", "name", "prefix")]
