"""Salted calls: other bytes for the same call, with the same class, exemption from fees and priority."""

from __future__ import annotations

import pytest

from solvent.runtime.block import Call, decode_extrinsic
from solvent.runtime.codec import Record, encode, replace
from solvent.runtime.errors import InvalidExtrinsic
from solvent.runtime.executive import validate_extrinsic
from solvent.runtime.pallets import balances, proxy, system, tasks, utility
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases import DIGESTS
from solvent.runtime.releases.versions import import_runtime
from solvent.runtime.salt import ENVELOPE, SALT_BYTES, SINCE, add_salt
from tests.support.chain import TestChain, account, build_call

SALT = bytes(range(SALT_BYTES))
REMARK = system.Remark(b"x")


def salted(args: Record) -> Call:
    return add_salt(build_call(args), SALT)


def test_a_salted_call_runs_once(chain: TestChain) -> None:
    raw = chain.sign("//Alice", salted(balances.Transfer(account("//New"), TOKEN)))
    assert chain.author(raw)[0].ok
    assert balances.ACCOUNTS.get(chain.state, account("//New")).free == TOKEN
    chain.refuse(raw, "stale_nonce")


def test_the_signature_covers_the_salt(chain: TestChain) -> None:
    signed = decode_extrinsic(chain.sign("//Alice", salted(REMARK)))
    for call in (build_call(REMARK), add_salt(build_call(REMARK), bytes(SALT_BYTES))):
        chain.refuse(encode(replace(signed, call=call)), "bad_signature")


@pytest.mark.parametrize(
    ("signer", "args"),
    [
        ("//Alice", REMARK),
        ("//Alice", proxy.RemoveProxy(account("//Key"))),
        ("//Key", proxy.Proxied(account("//Alice"), Call("tasks", "cancel", encode(tasks.Cancel(bytes(32)))))),
    ],
)
def test_a_salt_changes_neither_class_nor_exemption_nor_rank(chain: TestChain, signer: str, args: Record) -> None:
    assert chain.author(("//Alice", proxy.AddProxy(account("//Key"), "submitter", TOKEN)))[0].ok
    plain, with_salt = (
        validate_extrinsic(chain.state, chain.head, chain.sign(signer, call)) for call in (args, salted(args))
    )
    assert (with_salt.operational, with_salt.priority) == (plain.operational, plain.priority)
    assert with_salt.provides == plain.provides
    assert (with_salt.fee == 0) == isinstance(args, proxy.RemoveProxy)


def test_only_the_outermost_call_has_a_salt_and_it_has_16_bytes(chain: TestChain) -> None:
    for length in (0, SALT_BYTES - 1, SALT_BYTES + 1):
        chain.refuse(chain.sign("//Alice", add_salt(build_call(REMARK), bytes(length))), "malformed")
    chain.refuse(chain.sign("//Alice", Call(*ENVELOPE, b"\xc1")), "malformed")
    chain.refuse(chain.sign("//Alice", add_salt(salted(REMARK), SALT)), "unknown_call")
    chain.refuse(chain.sign("//Alice", utility.BatchAll((salted(REMARK),))), "malformed")
    chain.refuse(chain.sign("//Key", proxy.Proxied(account("//Alice"), salted(REMARK))), "malformed")


@pytest.mark.parametrize("version", [version for version in DIGESTS if version < SINCE])
def test_earlier_runtimes_refuse_a_salt(chain: TestChain, version: int) -> None:
    validate = import_runtime(version, "executive").validate_extrinsic
    with pytest.raises(InvalidExtrinsic) as refusal:
        validate(chain.state, chain.head, chain.sign("//Alice", salted(REMARK)))
    assert refusal.value.code == "unknown_call"
