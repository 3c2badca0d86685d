"""The rules of ARCHITECTURE.md that a machine can check: who imports whom, and where side effects live."""

from __future__ import annotations

import ast
import gc
import re
import sys
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.support.source_tree import by_folder
from tests.support.tiers import ROOT

ARROWS: dict[str, set[str]] = {
    "runtime": set(),
    "chain": {"runtime"},
    "p2p": {"runtime"},
    "rpc": {"chain", "runtime"},
    "solvent": {"runtime"},
    "ml": {"solvent", "runtime"},
    "node": {"chain", "p2p", "rpc", "runtime"},
    "cli": {"runtime", "chain", "p2p", "rpc", "solvent", "ml", "node", "bench"},
}
"""Package -> the packages it may import."""

SHARED = (
    "solvent.amounts",
    "solvent.formats.evaluation_format",
    "solvent.formats.model_format",
    "solvent.formats.state_files",
    "solvent.machine.atomic_files",
    "solvent.machine.disk_reserve",
    "solvent.machine.file_locks",
    "solvent.machine.operator_token",
    "solvent.text.terminal",
    "solvent.text.files",
    "solvent.text.times",
    "solvent.version",
)
"""Modules of the SDK that import only the runtime and each other, and that every package but the runtime may use."""

ON_DEMAND = {
    ("solvent/__init__.py", f"ml.{name}")
    for name in (
        "certificates.verifying.verify_by_replay",
        "harness.SolventLM",
        "submitter.request.Request",
        "backend.inputs.start_state.Start",
        "api.record.record",
        "api.train.train",
        "api.evaluate.evaluate",
        "submitter.plan.Parts",
        "submitter.plan.Rule",
        "submitter.plan.Single",
        "submitter.run.Run",
        "submitter.run.submit",
        "workloads.shards.Shards",
        "workloads.sweep.Sweep",
    )
}
"""Imports for types alone, of what a package loads only when somebody asks for it by name."""

HOMES: dict[str, set[str]] = {
    "nacl": {"runtime/crypto.py"},
    "msgspec": {
        "ml/submitter/accounting/journal.py",
        "ml/submitter/train_call/trainers/kept_states.py",
        "runtime/codec.py",
        "rpc/encoding.py",
    },
    "plyvel": {"chain/storage/db.py"},
    "torch": {"ml"},
    "numpy": {"ml"},
    "safetensors": {"ml"},
    "cffi": {"ml"},
    "onnx": {"ml/capture/frontends/onnx_import.py"},
    "pyarrow": {"ml/samples"},
    "datasets": {"ml/samples/hugging_face.py"},
    "huggingface_hub": {
        "ml/certificates/reader_base.py",
        "ml/training/weights/hub_cache.py",
        "ml/submitter/inputs/base_models.py",
    },
    "IPython": {"ml/certificates/scripts/cells.py"},
    "matplotlib": {"ml/certificates/scripts/process.py"},
    "PIL": {"ml/samples/images.py"},
    "transformers": {
        "ml/capture/frontends/trainers/libraries/hugging_face.py",
        "ml/capture/frontends/trainers/libraries/hugging_face_stops.py",
        "ml/capture/frontends/trainers/libraries/hugging_face_support.py",
        "ml/certificates/loading.py",
        "ml/generation/prompts.py",
        "ml/rollouts/caches.py",
    },
    "peft": {"ml/certificates/loading.py", "ml/harness.py"},
    "lm_eval": {"ml/generation/prompts.py", "ml/harness.py"},
    "xxhash": {"ml/capture/frontends/trainers/guards/checksums.py"},
    "trio": {"node", "p2p", "rpc"},
    "libp2p": {"p2p"},
    "multiaddr": {"p2p"},
    "starlette": {"rpc"},
    "hypercorn": {"rpc"},
    "prometheus_client": {"rpc", "cli/worker/metrics.py"},
    "httpx": {"solvent"},
    "truststore": {"solvent/connection/tls.py"},
    "certifi": {"solvent/connection/tls.py"},
    "fsspec": {"solvent/downloads/remote.py", "node/blobs/bucket.py", "ml/workers/cluster/storage.py"},
    "distributed": {"ml/workers/cluster"},
    "aiohttp": {"solvent/downloads/remote.py"},
    "yarl": {"solvent/downloads/remote.py"},
    "botocore": {"solvent/downloads/remote.py"},
    "websockets": {"solvent/connection/websocket_client.py"},
    "cachetools": {"chain", "node", "p2p", "rpc", "solvent"},
    "mnemonic": {"solvent/keys.py"},
    "click": {"cli"},
    "rich": {"cli/output.py"},
}
"""Third-party library -> the only files or folders that may import it."""

ROOMS: dict[str, tuple[str, ...]] = {
    "ml": (
        "exact",
        "training",
        "privacy",
        "samples",
        "capture",
        "rollouts",
        "tolerant",
        "dispute",
        "workers",
        "backend",
        "local",
        "live",
        "loops",
        "submitter",
        "train",
        "online",
        "api",
        "workloads",
        "certificates",
        "generation",
        "adversaries",
    ),
    "ml/capture": (
        "host",
        "graph",
        "init",
        "initial.py",
        "lowering",
        "optim",
        "user_step",
        "data_dependent",
        "decompose",
        "trace",
        "batches",
        "config.py",
        "validate",
        "passes",
        "model_folder",
        "stages",
        "frontends",
        "compiler.py",
        "evaluation",
        "compile_file.py",
    ),
    "ml/submitter": (
        "errors.py",
        "migrations.py",
        "plan.py",
        "retry.py",
        "matching",
        "tasks",
        "inputs",
        "option_declarations.py",
        "request.py",
        "pricing",
        "accounting",
        "outputs",
        "events.py",
        "engine",
        "run.py",
        "launch",
        "account.py",
        "train_call",
        "train.py",
        "evaluate_call",
        "evaluate.py",
    ),
    "ml/backend": ("inputs", "objects", "folders"),
    "ml/workers": (
        "outage",
        "telemetry",
        "resources",
        "service",
        "inputs",
        "admission",
        "solving",
        "audit",
        "tolerant",
        "cluster",
    ),
    "rpc": ("answers", "index", "views", "methods", "transport"),
    "node": ("blobs", "simulation"),
    "cli": ("node", "chain", "client", "task", "worker", "demo"),
    "bench": ("training", "tolerance", "kernels", "market", "network", "weights", "comparison", "privacy"),
}
"""Package -> its rooms; a room imports only those before it, and what lies beside them.

An order that names a file names all, so that no cycle can pass through a file beside the rooms."""

PUBLIC_PATHS = {"ml/submitter/train.py", "ml/submitter/evaluate.py"}
"""Modules that only export a function of `ml/api` under the path that the manual gives."""

MARKET = ("ml.submitter", "ml.workloads", "solvent.client", "solvent.reads", "solvent.following", "solvent.extrinsics")
KEPT_APART = {
    "ml/train": (*MARKET, "ml.local"),
    "ml/backend": MARKET,
    "ml/local": MARKET,
    "ml/live": MARKET,
    "ml/submitter": ("ml.local",),
}
"""Package -> what it must not import, besides the rooms after it."""

RUNTIME_MODULES = {
    "__future__",
    "abc",
    "bisect",
    "collections",
    "contextlib",
    "dataclasses",
    "enum",
    "functools",
    "hashlib",
    "heapq",
    "hmac",
    "inspect",
    "itertools",
    "json",
    "math",
    "types",
    "typing",
}
"""What the deterministic runtime may use of the standard library: nothing with a clock, a socket, a disk or entropy."""


@cache
def parse(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"))


@cache
def nodes(tree: ast.Module) -> list[ast.AST]:
    return list(ast.walk(tree))


@pytest.fixture(scope="module", autouse=True)
def _forget_trees() -> Iterator[None]:
    """The garbage collector would walk their millions of nodes again and again, here and in all later tests."""
    gc.disable()
    yield
    for cached in (parse, nodes, sources, imported_names):
        cached.cache_clear()
    gc.enable()


@cache
def sources(package: str) -> list[tuple[str, ast.Module]]:
    files = sorted((ROOT / package).rglob("*.py"))
    return [(path.relative_to(ROOT).as_posix(), parse(path)) for path in files]


@cache
def imported_names(tree: ast.Module) -> list[tuple[int, str]]:
    """Line and full name of all that a file imports, also in functions and for types alone."""
    found = []
    for node in nodes(tree):
        if isinstance(node, ast.Import):
            found += [(node.lineno, by_folder(name.name)) for name in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "imports are absolute"
            found += [(node.lineno, by_folder(f"{node.module}.{name.name}")) for name in node.names]
    return found


@pytest.mark.parametrize("package", sorted(ARROWS))
def test_a_package_imports_only_its_allowed_dependencies(package: str) -> None:
    allowed = ARROWS[package] | {package}
    wrong = [
        f"{path}:{line} imports {module}"
        for path, tree in sources(package)
        for line, module in imported_names(tree)
        if module.split(".")[0] in ARROWS and module.split(".")[0] not in allowed and (path, module) not in ON_DEMAND
        if package == "runtime" or module.rpartition(".")[0] not in SHARED
    ]
    assert not wrong, "\n".join(wrong)


def test_shared_modules_import_only_the_runtime_and_each_other() -> None:
    for path, tree in sources("solvent"):
        if path.removesuffix(".py").replace("/", ".") in SHARED:
            packages = {
                module.split(".")[0] for _, module in imported_names(tree) if module.rpartition(".")[0] not in SHARED
            }
            assert packages - sys.stdlib_module_names <= {"runtime"}, path


def test_only_the_sdk_formats_amounts_with_the_runtime() -> None:
    """The runtime's `show_amount` pads with zeros."""
    users = {
        path
        for package in ARROWS.keys() - {"runtime"}
        for path, tree in sources(package)
        for _, module in imported_names(tree)
        if module.startswith("runtime.amounts")
    }
    assert users == {"solvent/amounts.py"}


@pytest.mark.parametrize("package", ROOMS)
def test_a_subpackage_imports_only_subpackages_before_it(package: str) -> None:
    order = ROOMS[package]
    rooms = {path.parent.name for path in (ROOT / package).glob("*/__init__.py")}
    files = {path.name for path in (ROOT / package).glob("*.py")} - {"__init__.py"}
    assert set(order) in (rooms, rooms | files)
    prefixes = tuple(f"{package.replace('/', '.')}.{room.removesuffix('.py')}." for room in order)
    wrong = []
    for path, tree in sources(package):
        room = Path(path).relative_to(package).parts[0]
        later = prefixes[order.index(room) + 1 :] if room in order and path not in PUBLIC_PATHS else ()
        for line, module in imported_names(tree):
            if f"{module}.".startswith(later):
                wrong.append(f"{path}:{line} imports {module}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("package", KEPT_APART)
def test_training_knows_no_backend_and_the_backends_do_not_know_each_other(package: str) -> None:
    forbidden = tuple(f"{name}." for name in KEPT_APART[package])
    wrong = [
        f"{path}:{line} imports {module}"
        for path, tree in sources(package)
        for line, module in imported_names(tree)
        if f"{module}.".startswith(forbidden)
    ]
    assert not wrong, "\n".join(wrong)


def test_there_are_no_import_cycles() -> None:
    files = (found for package in (*ARROWS, "bench") for found in sources(package))
    trees = {path.removesuffix(".py").removesuffix("/__init__").replace("/", "."): tree for path, tree in files}
    imports = {
        module: {name if name in trees else name.rpartition(".")[0] for _, name in imported_names(tree)}
        for module, tree in trees.items()
    }
    TopologicalSorter(imports).prepare()  # names the modules of a circle as it raises


def test_every_third_party_library_is_imported_only_where_allowed() -> None:
    wrong = []
    for package in ARROWS:
        for path, tree in sources(package):
            for line, module in imported_names(tree):
                top = module.split(".")[0]
                homes = HOMES.get(top)
                if top in ARROWS or top == "bench" or (top in sys.stdlib_module_names and homes is None):
                    continue
                if homes is None:
                    wrong.append(f"{path}:{line} imports {module}, which has no home in this test")
                elif not any(path == home or path.startswith(home + "/") for home in homes):
                    wrong.append(f"{path}:{line} imports {module}, whose home is {', '.join(sorted(homes))}")
    assert not wrong, "\n".join(wrong)


def consensus_sources() -> list[tuple[str, ast.Module]]:
    """The runtime without `releases`, which loads runtimes and is part of none."""
    return [found for found in sources("runtime") if not found[0].startswith("runtime/releases/")]


def test_no_runtime_imports_its_loader() -> None:
    imported = {module for _, tree in consensus_sources() for _, module in imported_names(tree)}
    assert not [module for module in imported if module.startswith("runtime.releases")]


def test_the_runtime_uses_no_clock_entropy_disk_or_socket() -> None:
    wrong = [
        f"{path}:{line} imports {module}"
        for path, tree in consensus_sources()
        for line, module in imported_names(tree)
        if module.split(".")[0] in sys.stdlib_module_names and module.split(".")[0] not in RUNTIME_MODULES
        if (path, module) != ("runtime/codec.py", "threading.Lock")
    ]
    assert not wrong, "\n".join(wrong)


def test_the_runtime_holds_no_floating_point() -> None:
    wrong = []
    for path, tree in consensus_sources():
        for node in nodes(tree):
            if isinstance(node, ast.Constant) and isinstance(node.value, (float, complex)):
                wrong.append(f"{path}:{node.lineno} float literal {node.value}")
            elif isinstance(node, (ast.BinOp, ast.AugAssign)) and isinstance(node.op, ast.Div):
                wrong.append(f"{path}:{node.lineno} true division")
            elif isinstance(node, ast.Name) and node.id == "float":
                wrong.append(f"{path}:{node.lineno} float")
    assert not wrong, "\n".join(wrong)


def test_the_runtime_never_iterates_over_a_set() -> None:
    """Iterating a set follows hash order, which differs between processes."""
    wrong = []
    for path, tree in consensus_sources():
        for node in nodes(tree):
            iterables = [node.iter] if isinstance(node, (ast.For, ast.comprehension)) else []
            for iterable in iterables:
                is_set_call = isinstance(iterable, ast.Call) and isinstance(iterable.func, ast.Name)
                if isinstance(iterable, (ast.Set, ast.SetComp)) or (
                    is_set_call and iterable.func.id in ("set", "frozenset")  # type: ignore[attr-defined]
                ):
                    wrong.append(f"{path}:{iterable.lineno}")
    assert not wrong, "\n".join(wrong)


def test_commands_and_workers_send_calls_only_after_a_dry_run() -> None:
    wrong, exempt = (
        [],
        ("cli/demo/", "ml/submitter/accounting/budget.py"),
    )  # a budget is itself a line that calls are sent by
    for path, tree in (*sources("cli"), *sources("ml")):
        for node in nodes(tree):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and not path.startswith(exempt):
                is_line = ast.unparse(node.func.value).endswith(("client", "chain"))
                if node.func.attr == "submit_and_wait" or (node.func.attr == "submit" and is_line):
                    wrong.append(f"{path}:{node.lineno}: use solvent.extrinsics.sending")
    assert not wrong, "\n".join(wrong)


PRINTING_LAYER = {
    "solvent/text/terminal.py",
    "cli/output.py",
    "cli/prompts.py",
    "cli/service.py",
    "ml/progress.py",
    "ml/submitter/events.py",
}
"""The files that write to the terminal themselves, and escape control characters as they do."""
PRINTING_FUNCTIONS = {
    "print",
    "input",
    "sys.stdout.write",
    "sys.stderr.write",
    *(f"click.{name}" for name in ("echo", "secho", "echo_via_pager", "prompt", "confirm", "progressbar")),
}


@pytest.mark.parametrize("package", sorted(ARROWS))
def test_only_the_printing_layer_writes_to_the_terminal(package: str) -> None:
    """Text from a chain or a node may contain control characters, and that layer escapes them. Constants cannot."""
    wrong = []
    for path, tree in sources(package):
        if path in PRINTING_LAYER:
            continue
        wrong += [f"{path}:{line} imports {name}" for line, name in imported_names(tree) if name in PRINTING_FUNCTIONS]
        for node in nodes(tree):
            if isinstance(node, ast.Call) and not all(isinstance(argument, ast.Constant) for argument in node.args):
                # A function may also be passed on, as in partial(click.echo, err=True).
                names = [node.func, *(argument for argument in node.args if isinstance(argument, ast.Attribute))]
                if any(dotted_name(name) in PRINTING_FUNCTIONS for name in names):
                    wrong.append(f"{path}:{node.lineno}")
    assert not wrong, "print with solvent.cli.output or solvent.text.terminal:\n" + "\n".join(wrong)


def dotted_name(node: ast.expr) -> str:
    if isinstance(node, ast.Attribute):
        return f"{dotted_name(node.value)}.{node.attr}"
    return node.id if isinstance(node, ast.Name) else ""


def is_port_probe(node: ast.AST) -> bool:
    """Whether this is a ``with`` block that ends by taking the port of a socket, which it then closes."""
    if not isinstance(node, ast.With) or not isinstance(node.body[-1], (ast.Assign, ast.Return)):
        return False
    calls = [call for call in ast.walk(node.body[-1]) if isinstance(call, ast.Call)]
    names = {ast.unparse(call.func).rpartition(".")[2] for call in calls}
    return names - {"int", "str"} == {"getsockname"}


def test_nothing_probes_for_an_unused_port() -> None:
    """Another process can take such a port before its server starts."""
    wrong = []
    for package in (*ARROWS, "bench", "tests"):
        for path in sorted((ROOT / package).rglob("*.py")):
            text = path.read_text(encoding="utf-8")
            if "getsockname" in text:  # parsing every file would take seconds
                probes = filter(is_port_probe, ast.walk(ast.parse(text)))
                wrong += [f"{path.relative_to(ROOT)}:{probe.lineno}" for probe in probes]
    assert not wrong, "give the server port 0, or use solvent.cli.ports.reserve_port:\n" + "\n".join(wrong)


IMPORT_FROM_TESTS = re.compile(r"^ *(?:from|import) tests\b[^(\n]*(?:\([^)]*\))?", re.MULTILINE)


def test_no_test_file_is_imported_by_another_file() -> None:
    """This searches the text, since parsing every file would take seconds."""
    wrong = [
        f"{path.relative_to(ROOT)} imports {name}"
        for path in sorted((ROOT / "tests").rglob("*.py"))
        for statement in IMPORT_FROM_TESTS.findall(path.read_text(encoding="utf-8"))
        for name in re.findall(r"\btest_\w+", statement)
        if name != path.stem  # a script in a string may import the test file that holds it
    ]
    assert not wrong, "move what is shared into a support module:\n" + "\n".join(wrong)


def test_a_node_never_loads_torch_or_numpy() -> None:
    for package in ("runtime", "chain", "rpc", "node", "solvent"):
        for path, tree in sources(package):
            for line, module in imported_names(tree):
                assert module.split(".")[0] not in ("torch", "numpy"), f"{path}:{line}"
