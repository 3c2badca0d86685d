"""What marks a task file in its syntax tree. This module loads without PyTorch."""

from __future__ import annotations

import ast


def may_define_build(node: ast.AST) -> bool:
    """Return whether a node may bind the name ``build``."""
    if isinstance(node, ast.alias):
        return (node.asname or node.name) in ("build", "*")
    if isinstance(node, ast.Name):
        return node.id == "build"
    return isinstance(node, ast.FunctionDef | ast.ClassDef) and node.name == "build"
