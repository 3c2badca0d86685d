"""The registry of all JSON-RPC methods of a node."""

from __future__ import annotations

from solvent.rpc.answers.basic_types import ObjectJson
from solvent.rpc.answers.node import MethodJson, MethodsJson
from solvent.rpc.methods import (
    account,
    author,
    blobs,
    chain,
    disputes,
    explorer,
    faucet,
    governance,
    grandpa,
    jackpot,
    proxies,
    runtime_calls,
    state,
    subscriptions,
    system,
    tasks,
    workers,
)
from solvent.rpc.node_view import NodeView
from solvent.rpc.openrpc import build_document
from solvent.rpc.table import MethodTable

TABLE = MethodTable()
for module in (
    chain,
    state,
    author,
    system,
    explorer,
    account,
    tasks,
    disputes,
    workers,
    proxies,
    jackpot,
    blobs,
    governance,
    faucet,
    grandpa,
    runtime_calls,
    subscriptions,
):
    TABLE.merge(module.TABLE)


@TABLE.method("rpc_methods")
def rpc_methods(node: NodeView) -> MethodsJson:
    """List all methods with their parameters."""
    described: list[MethodJson] = [
        {
            "name": method.name,
            "params": [
                {"name": name, "kind": kind.name, "required": not kind.optional, "schema": kind.schema}
                for name, kind in method.parameters.items()
            ],
            "docs": method.documentation,
        }
        for method in TABLE.methods.values()
    ]
    return {"methods": sorted(TABLE.methods), "described": described}


@TABLE.method("rpc.discover")
def discover(node: NodeView) -> ObjectJson:
    """Return the OpenRPC document of all methods."""
    return build_document(TABLE, node.version)
