"""``docs/vectors.json``, by which people write clients in other languages, says what the chain does."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from solvent.keys import seed_of
from solvent.runtime import registry
from solvent.runtime.block import Call, Era, SigningPayload, extrinsic_hash, sign_extrinsic, signing_message
from solvent.runtime.codec import decode, encode
from solvent.runtime.crypto import public_key, to_ss58, verify
from solvent.runtime.trees import hash_tagged

VECTORS: dict[str, list[dict[str, Any]]] = json.loads(
    (Path(__file__).resolve().parents[2] / "docs" / "vectors.json").read_text("utf-8")
)


def bytes_of(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))


def hex_of(data: bytes) -> str:
    return "0x" + data.hex()


@pytest.mark.parametrize("one", VECTORS["hashes"], ids=lambda one: one["tag"] or "untagged")
def test_a_hash_vector_matches_the_runtime(one: dict[str, str]) -> None:
    assert hex_of(hash_tagged(one["tag"].encode(), bytes_of(one["data"]))) == one["hash"]


@pytest.mark.parametrize("one", VECTORS["values"], ids=lambda one: f"{one['type']['name']}-{str(one['value'])[:20]}")
def test_a_value_is_encoded_as_the_codec_does(one: dict[str, Any]) -> None:
    value = one["value"]
    match one["type"]["name"]:
        case "Bytes":
            value = bytes_of(value)
        case "U8" | "U32" | "U63" | "U64" | "I64":
            value = int(value)
    assert hex_of(encode(value)) == one["encoded"]


@pytest.mark.parametrize("one", VECTORS["keys"], ids=lambda one: one["secret"][:30])
def test_a_secret_derives_the_expected_key(one: dict[str, str]) -> None:
    seed = seed_of(one["secret"])
    assert hex_of(seed) == one["seed"]
    assert hex_of(public_key(seed)) == one["publicKey"]
    assert to_ss58(public_key(seed)) == one["address"]


@pytest.mark.parametrize("one", VECTORS["extrinsics"], ids=lambda one: one["call"])
def test_an_extrinsic_is_signed_as_the_chain_checks_it(one: dict[str, Any]) -> None:
    pallet, _, name = one["call"].partition(".")
    arguments, seed = bytes_of(one["argumentBytes"]), seed_of(one["secret"])
    decode(arguments, registry.BY_NAME[pallet].calls[name].arguments)
    call, era = Call(pallet, name, arguments), Era(one["era"]["period"], one["era"]["phase"])
    genesis, birth, version = bytes_of(one["genesisHash"]), bytes_of(one["eraHash"]), one["specVersion"]
    payload = SigningPayload(call, public_key(seed), one["nonce"], era, one["tip"], genesis, birth, version)
    assert hex_of(encode(payload)) == one["payload"]
    signed = sign_extrinsic(seed, call, one["nonce"], one["tip"], era, genesis, birth, version)
    message = signing_message(signed, genesis, birth, version)
    assert verify(signed.signer, signed.signature, message)
    raw = encode(signed)
    assert hex_of(message) == one["message"]
    assert hex_of(signed.signature) == one["signature"]
    assert hex_of(raw) == one["encoded"]
    assert hex_of(extrinsic_hash(raw)) == one["hash"]
