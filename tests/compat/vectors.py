"""Test vectors that pin the behaviour of `releases.SHARED`, the modules that sealed runtimes use but do not contain.

The inputs are in `vector_inputs.py`, and each release's results in ``data/RELEASE/vectors.json``. ``./run seal``
records a new release. After adding inputs, record them with the code of each earlier release:

    python -m tests.compat.vectors 0.4.0 194f409

A result is a value, or an exception's classes and code. Messages may be reworded, since no state root covers them.
"""

from __future__ import annotations

import argparse
import ast
import json
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Any

HERE = Path(__file__).parent
DATA = HERE / "data"
INPUTS = HERE / "vector_inputs.py"
VECTORS_FILE = "vectors.json"
RUNTIME = "solvent.runtime"
SEALED_IMPORT = re.compile(r"^ *from solvent\.runtime(?:\.(\w+))? import (.+)$", re.MULTILINE)
"""Sealing writes each import on one line. Parsing whole archives instead would take seconds."""
LONGEST_RESULT = 400
"""Characters. A longer result is recorded as its start and its hash."""

Vectors = dict[str, str]
"""Expression -> result."""


def read_inputs() -> list[str]:
    """Return the expressions in `INPUTS`."""
    _docstring, *statements = ast.parse(INPUTS.read_text("utf-8")).body
    return [ast.unparse(statement) for statement in statements if isinstance(statement, ast.Expr)]


def run_setup(package: str) -> dict[str, Any]:
    """Run the other statements in `INPUTS` with the modules of ``package``, and return the names that they define."""
    namespace: dict[str, Any] = {"__name__": "tests.compat.vector_inputs"}
    for statement in ast.parse(INPUTS.read_text("utf-8")).body:
        if isinstance(statement, ast.ImportFrom) and statement.module == RUNTIME:
            for alias in statement.names:
                name = f"{package}.{alias.name}"
                # An old release may lack a whole module.
                namespace[alias.name] = import_module(name) if find_spec(name) else ModuleType(name)
        elif not isinstance(statement, ast.Expr):
            exec(compile(ast.Module([statement], []), INPUTS, "exec", dont_inherit=True), namespace)
    return namespace


def compute_vectors(expressions: Iterable[str], package: str = RUNTIME) -> Vectors:
    """Evaluate expressions with the modules of ``package``. Those that need a name which it lacks are left out."""
    namespace = run_setup(package)
    results = {expression: evaluate(expression, namespace) for expression in dict.fromkeys(expressions)}
    return {expression: result for expression, result in results.items() if result is not None}


def evaluate(expression: str, namespace: dict[str, Any]) -> str | None:
    """Return the result of an expression as text, or None if it uses a name that its module lacks."""
    try:
        value = eval(expression, namespace)
    except NameError:
        raise  # a mistake in the inputs must not be recorded as a rejection
    except Exception as error:
        if isinstance(error, AttributeError) and isinstance(error.obj, ModuleType):
            return None
        classes = " < ".join(base.__name__ for base in type(error).__mro__[:-2])
        return f"raises {classes}" + (f", code {error.code}" if hasattr(error, "code") else "")
    text = show(value)
    if len(text) > LONGEST_RESULT:
        return f"{text[:64]}... blake2b {blake2b(text.encode(), digest_size=16).hexdigest()}"
    return text


def show(value: Any) -> str:
    """Return a value as `repr` does, but with bytes in hex."""
    if isinstance(value, bytes):
        return f"0x{value.hex()}"
    if isinstance(value, list | tuple):
        items = ", ".join(map(show, value))
        return f"[{items}]" if isinstance(value, list) else f"({items})"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{show(key)}: {show(item)}" for key, item in value.items()) + "}"
    if hasattr(value, "__struct_fields__"):
        return type(value).__name__ + show(tuple(getattr(value, name) for name in value.__struct_fields__))
    return repr(value)


def load_vectors() -> dict[str, Vectors]:
    """Return the recorded vectors by release."""
    return {path.parent.name: json.loads(path.read_text("utf-8")) for path in sorted(DATA.glob(f"*/{VECTORS_FILE}"))}


def expressions_of(releases: dict[str, Vectors]) -> list[str]:
    """Return each expression that any release has recorded."""
    return list(dict.fromkeys(expression for vectors in releases.values() for expression in vectors))


def find_unpinned(shared: Iterable[str], sources: Iterable[str], expressions: Iterable[str]) -> list[str]:
    """Return the shared modules, and the names that ``sources`` take from them, that no expression mentions."""
    modules = {name: name for name in shared}
    pinned = {name for expression in expressions for name in find_attributes(ast.parse(expression), modules)}
    needed = set(modules)
    for source in sources:
        needed.update(find_imported(source, set(modules)))
    return sorted(needed - pinned - {name.partition(".")[0] for name in pinned})


def find_imported(source: str, shared: set[str]) -> Iterator[str]:
    """Yield ``module.name`` for all that a sealed module takes from the shared ones."""
    modules = {}
    for module, names in SEALED_IMPORT.findall(source):
        for imported in names.split(", "):
            name, _, alias = imported.partition(" as ")
            if module in shared:
                yield f"{module}.{name}"
            elif not module:
                modules[alias or name] = name
    if modules:
        yield from find_attributes(ast.parse(source), modules)


def find_attributes(tree: ast.AST, modules: dict[str, str]) -> Iterator[str]:
    """Yield ``module.name`` for each use of a module's attribute. ``modules`` maps variables to the modules in them."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in modules:
            yield f"{modules[node.value.id]}.{node.attr}"


def compute_released(expressions: Iterable[str], commit: str) -> Vectors:
    """Evaluate expressions with the code of a commit. This process must not have imported Solvent."""
    archive = subprocess.run(["git", "archive", commit, "runtime"], cwd=HERE.parents[1], stdout=subprocess.PIPE)
    if archive.returncode:
        sys.exit(f"cannot read runtime/ of commit {commit}")
    with TemporaryDirectory() as folder:
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        assert "solvent" not in sys.modules
        sys.modules["solvent"] = ModuleType("solvent")
        sys.modules["solvent"].__path__ = [folder]
        sys.path.insert(0, folder)
        # Release 0.1.0 imported its runtime as a top-level package.
        is_top_level = RUNTIME not in Path(folder, "runtime", "block.py").read_text("utf-8")
        return compute_vectors(expressions, "runtime" if is_top_level else RUNTIME)


def find_changes(recorded: Vectors, computed: Vectors) -> list[str]:
    """Describe each recorded vector whose result is now different or missing."""
    return [
        f"{expression}\n    was {result}\n    is  {computed.get(expression, 'gone')}"
        for expression, result in recorded.items()
        if computed.get(expression) != result
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description="Record a release's results for the inputs in vector_inputs.py.")
    parser.add_argument("release", help="such as 0.4.0")
    parser.add_argument("commit", nargs="?", help="the release's commit; only ./run seal omits it")
    arguments = parser.parse_args()
    releases = load_vectors()
    expressions = [*read_inputs(), *expressions_of(releases)]
    if arguments.commit:
        computed = compute_released(expressions, arguments.commit)
        recorded = [releases.get(arguments.release, {})]
    elif arguments.release in releases:
        parser.error(f"only the code of {arguments.release} may add to its vectors: give its commit")
    else:
        computed = compute_vectors(expressions)
        recorded = list(releases.values())
    if changes := [change for vectors in recorded for change in find_changes(vectors, computed)]:
        sys.exit("recorded vectors never change:\n" + "\n".join(dict.fromkeys(changes)))
    path = DATA / arguments.release / VECTORS_FILE
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(computed, indent=1) + "\n", "utf-8")


if __name__ == "__main__":
    main()
