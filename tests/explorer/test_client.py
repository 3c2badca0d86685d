"""The JavaScript package of the explorer, in a browser: the vectors, the guide's page, and a node that restarts."""

from __future__ import annotations

import functools
import json
import re
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from solvent.cli.ports import reserve_port
from solvent.client import Client, build_call
from solvent.runtime.block import Call
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import balances, system
from solvent.runtime.salt import strip_salt
from tests.explorer.browser import Browser
from tests.support.node import running_node

ROOT = Path(__file__).resolve().parents[2]
GUIDE = (ROOT / "docs" / "guides" / "clients.md").read_text("utf-8")
VECTORS = json.loads((ROOT / "docs" / "vectors.json").read_text("utf-8"))
USUAL = "http://127.0.0.1:9944"
BOB = public_key(derive_seed("//Bob"))
SCRIPT_SECONDS = 120
"""Longer than a busy machine takes to load a few files."""


@pytest.fixture
def client(window: Browser, tmp_path: Path) -> Iterator[Client]:
    """A client of a new chain, with the browser looking at its explorer."""
    with running_node(tmp_path, seal_seconds=0.2) as (_, client):
        window.base = client.url
        window.open()
        yield client
        window.driver.get("about:blank")  # a node takes seconds to stop while a page is subscribed


def run(window: Browser, code: str) -> Any:
    """What an asynchronous program of the page returns; it has the package's modules in ``load``."""
    program = f"""
        const [done, load] = [arguments[0], (name) => import(`./client/${{name}}.js`)];
        (async () => {{ {code} }})().then(done, (error) => done(`failed: ${{error.stack}}`));
    """
    window.driver.set_script_timeout(SCRIPT_SECONDS)
    return window.driver.execute_async_script(program)


def test_the_package_encodes_and_signs_as_the_chain_does(client: Client, window: Browser) -> None:
    code = """
        const { blake2b } = await load("blake2b");
        const { fromHex, toHex } = await load("bytes");
        const { encode } = await load("encoding");
        const { Account, seedOf } = await load("account");
        const { buildCall, finish, signingMessage } = await load("extrinsic");
        const { hashes, values, keys, extrinsics } = vectors;
        const signed = async (one) => {
          const account = await Account.from(one.secret);
          const call = buildCall(one.call, one.arguments);
          const unsigned = { call, signer: account.address, nonce: one.nonce, era: one.era, tip: one.tip };
          const chain = { genesis_hash: one.genesisHash, era_hash: one.eraHash, spec_version: one.specVersion };
          const message = signingMessage(unsigned, chain);
          return [toHex(message), finish(unsigned, await account.sign(message))];
        };
        return {
          hashes: hashes.map((one) => toHex(blake2b(fromHex(one.data), 32, one.tag))),
          values: values.map((one) => toHex(encode(one.type, one.value))),
          keys: await Promise.all(keys.map(async ({ secret }) => {
            const account = await Account.from(secret);
            return [toHex(await seedOf(secret)), toHex(account.publicKey), account.address];
          })),
          extrinsics: await Promise.all(extrinsics.map(signed)),
        };
    """
    found = run(window, f"const vectors = {json.dumps(VECTORS)}; {code}")
    assert found == {
        "hashes": [one["hash"] for one in VECTORS["hashes"]],
        "values": [one["encoded"] for one in VECTORS["values"]],
        "keys": [[one["seed"], one["publicKey"], one["address"]] for one in VECTORS["keys"]],
        "extrinsics": [[one["message"], {"raw": one["encoded"], "hash": one["hash"]}] for one in VECTORS["extrinsics"]],
    }


def test_the_package_salts_a_call_as_the_chain_reads_it(client: Client, window: Browser) -> None:
    code = """
        const { toHex } = await load("bytes");
        const { addSalt, buildCall } = await load("extrinsic");
        const salted = () => addSalt(buildCall("system.remark", { data: "0x01" }));
        return [salted(), salted()].map((call) => [call.pallet, call.name, toHex(call.arguments).slice(2)]);
    """
    first, second = (Call(pallet, name, bytes.fromhex(arguments)) for pallet, name, arguments in run(window, code))
    assert first != second
    assert strip_salt(first) == strip_salt(second) == build_call("system", system.Remark(b"\x01"))


MISTAKES = {
    '"balances.transfer", { to: "5Bob", amount: 5 }': "balances.transfer.to: expected an address: an address begins",
    '"balances.transfer", { to: `${to.slice(0, -1)}z`, amount: 5 }': "an address: invalid address checksum",
    '"balances.transfer", { to, amount: -5 }': "balances.transfer.amount: expected a number from 0 to 2^63 - 1",
    '"balances.transfer", { to, amount: 1e300 }': "balances.transfer.amount: expected an integer",
    '"balances.transfer", { to, sum: 5 }': "balances.transfer: expected no field sum; Transfer has to, amount",
    '"balances.transfer"': "balances.transfer: expected an object with the fields of Transfer",
    '"balances.send", {}': "unknown call balances.send",
    '"democracy.propose", { decision: {}, deposit: 1 }': "decision: expected an object whose tag is one of Set",
}


def test_a_wrong_argument_is_named_and_nothing_is_signed(client: Client, window: Browser) -> None:
    found = run(
        window,
        f"""
        const {{ Account, Client }} = await load("index");
        const [to, client] = ["{to_ss58(BOB)}", new Client(location.origin)];
        const alice = await Account.from("//Alice");
        const tried = [{", ".join(f"[{arguments}]" for arguments in MISTAKES)}];
        const sign = (call) => client.sign(alice, ...call).then(() => "signed", (error) => error.message);
        return Promise.all(tried.map(sign));
        """,
    )
    assert [words for words, output in zip(MISTAKES.values(), found, strict=True) if words not in output] == []


SECRETS = {
    "": "the secret is empty",
    "//Alice/soft": "hard derivation paths",
    "legal winner": "a mnemonic of 12 to 24 words",
    "legal winner thank year wave sausage worth useful legal winner thank yelow": "word list of mnemonics: word 12",
    "legal winner thank year wave sausage worth useful legal winner thank year": "mnemonic checksum",
    "0x" + "01" * 32 + "///word": "only a mnemonic takes a password",
}


def test_a_wrong_secret_is_explained_without_being_quoted(client: Client, window: Browser) -> None:
    found = run(
        window,
        f"""
        const {{ Account }} = await load("index");
        const take = (secret) => Account.from(secret).then(() => "taken", (error) => error.message);
        return Promise.all({json.dumps(list(SECRETS))}.map(take));
        """,
    )
    assert [words for words, output in zip(SECRETS.values(), found, strict=True) if words not in output] == []
    assert "yelow" not in found[3]


# --- the page of the guide


@pytest.fixture
def page(client: Client, tmp_path: Path) -> Iterator[str]:
    """The address of the guide's page, on a server that is not the node."""
    [text] = re.findall(r"```html\n(.*?)```", GUIDE, flags=re.DOTALL)
    (tmp_path / "send.html").write_text(text.replace(USUAL, client.url), "utf-8")
    handler = functools.partial(SimpleHTTPRequestHandler, directory=str(tmp_path))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/send.html"
        server.shutdown()
        thread.join()


def test_the_page_of_the_guide_sends_money(client: Client, window: Browser, page: str) -> None:
    before = client.read(balances.ACCOUNTS, BOB)
    window.driver.get(page)
    for name, text in {"secret": "//Alice", "to": to_ss58(BOB), "amount": "1.5"}.items():
        window.one(f"[name={name}]").send_keys(text)
    window.one("button").click()
    output = window.wait(lambda: window.one("#said").text)
    assert re.fullmatch(r"Sent in block \d+", output)
    after = client.read(balances.ACCOUNTS, BOB)
    assert after.free - (before.free if before else 0) == 1_500_000_000
    window.one("[name=amount]").send_keys("e30")
    window.one("button").click()
    window.wait(lambda: "an integer" in window.one("#said").text)


@pytest.mark.thorough
def test_calls_and_subscriptions_resume_after_a_restart_and_report_what_was_missed(
    window: Browser, tmp_path: Path
) -> None:
    port = reserve_port()
    with running_node(tmp_path, seal_seconds=0.1, rpc_port=port) as (_, client):
        window.base = client.url
        window.open()
        run(
            window,
            """
            const { Client } = await load("index");
            window.mine = { client: new Client(location.origin), heads: [], gaps: [] };
            mine.client.subscribe("chain_subscribeNewHeads", [], (head, missed) => {
              mine.heads.push(Number(head.number));
              if (missed) mine.gaps.push({ ...missed, next: Number(head.number) });
            });
            """,
        )
        window.wait(lambda: window.script("return mine.heads.length > 2"))
    window.wait(lambda: window.script("return mine.client.state === 'down'"))
    window.script("mine.asked = mine.client.call('system_name').then((name) => (mine.name = name))")
    with running_node(tmp_path, seal_seconds=0.1, rpc_port=port) as (_, client):
        window.wait(lambda: window.script("return mine.name") == "solvent")
        [gap] = window.wait(lambda: window.script("return mine.gaps"))
        assert gap["seconds"] > 0
        heads = window.script("return mine.heads")
        last = max(head for head in heads if head < gap["next"])
        expected_gap = {"first": last + 1, "last": gap["next"] - 1} if gap["next"] > last + 1 else None
        assert gap["blocks"] == expected_gap
        window.driver.get("about:blank")
