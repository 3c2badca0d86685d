"""A node of a release, driven over pipes: run in that release's sources, with them as the import path.

Reads frames (four bytes of length, then MessagePack) with ``[method, arguments]`` and answers each with what the node
wants done, in plain values. It keeps its chain in a real database, in the folder that the command line names.
"""

import sys
from dataclasses import astuple
from importlib import import_module
from pathlib import Path
from typing import Any

import msgpack

SAID = ("NewBest", "NewFinalized", "Publish", "Judge", "Ask", "Punish", "FinalityBroken", "KeyInUse")


def released(name: str) -> Any:
    module = import_module(f"solvent.{name}")
    assert Path.cwd().resolve() in Path(module.__file__).resolve().parents, f"{module} is not the release's"
    return module


def main() -> None:
    folder, genesis, seed = sys.argv[1:]
    with released("chain.storage.db").Database(Path(folder)) as database:
        config = released("runtime.genesis").parse_genesis(Path(genesis).read_bytes())
        is_primary = released("chain.consensus.slots").is_primary
        ledger = released("chain.ledger").open_ledger(database, config, is_primary=is_primary)
        keys = released("chain.consensus.keyring").Keyring([released("node.keystore").SeedSigner(bytes.fromhex(seed))])
        node = released("chain.network_node").ChainNode(ledger, released("chain.pool").Pool(ledger.validate), keys)
        refusal = released("runtime.releases.versions").UnknownRules
        stopped = ""
        source, target = sys.stdin.buffer, sys.stdout.buffer
        while length := source.read(4):
            method, arguments = msgpack.unpackb(source.read(int.from_bytes(length, "big")))
            answer, effects = None, []
            try:
                if method == "on_request" and not stopped:
                    answer, effects = node.on_request(*arguments)
                elif method != "look" and not stopped:
                    effects = getattr(node, method)(*arguments)
            except refusal as error:  # its node exits with this message
                stopped = str(error)
            said = []
            for effect in effects:
                if type(effect).__name__ == "Commit":
                    database.write(effect.batch)
                elif type(effect).__name__ in SAID:
                    said.append([type(effect).__name__, list(astuple(effect))])
            heads = [ledger.head_number, ledger.head, ledger.finalized_number, ledger.finalized]
            wake = arguments[-1] + 3600 if stopped else node.wake_at(arguments[-1])
            reply = msgpack.packb([answer, said, node.has_work and not stopped, wake, heads, stopped])
            target.write(len(reply).to_bytes(4, "big") + reply)
            target.flush()


main()
