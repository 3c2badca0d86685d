#!/usr/bin/env python3
"""Seal the draft runtime, so that users get it. Run it as ``./run seal``, then commit what it has changed.

It archives every module of ``runtime/`` that is not shared (`solvent.runtime.releases.SHARED`), enters the digest, sets
the package's version to the release that nodes ask for, heads the changelog with it, and records the results of
the shared modules (``tests/compat/vectors.py``) and the public API (``tests/compat/surface.py``).
The same sources give the same digest on every machine. If a step fails, all files stay as they were.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path, PurePosixPath
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

from solvent.runtime import registry
from solvent.runtime.pallet import Migration
from solvent.runtime.pallets import system
from solvent.runtime.releases import DIGESTS, SHARED
from solvent.runtime.releases.archives import FOLDER, archive_path, digest_of, read_archive
from solvent.runtime.releases.sealed_names import sealed_name
from solvent.runtime.releases.versions import name_in_runtime, newest_sealed, next_version, release_of

ROOT = Path(__file__).resolve().parents[1]
OLDEST = (1980, 1, 1, 0, 0, 0)
VERSION_LINES = {
    "solvent/version.py": r'(?m)^(VERSION = ")[^"]+',
    "rpc/explorer/client/package.json": r'(?m)^(  "version": ")[^"]+',
    "CHANGELOG.md": r"(?m)^(## )Unreleased$",
}
"""File -> where the release's name goes: after the pattern's group, in place of the rest."""


class CannotSeal(Exception):
    """The draft cannot be sealed as it is."""


def build_sources(runtime: Path, version: int) -> dict[str, str]:
    """Return the archive of the ``runtime`` folder under that version: path -> source."""
    sources = {}
    for file in runtime.rglob("*.py"):
        path = PurePosixPath(file.relative_to(runtime))
        if path.parts[0] != "releases" and str(path.with_suffix("")) not in SHARED:
            sources[f"v{version}/{path}"] = redirect(file.read_text("utf-8"), version)
    return sources


def redirect(text: str, version: int) -> str:
    """Point imports of sealed modules into the archive. 0.1.0 said ``runtime``, later releases `solvent.runtime`."""
    lines = text.split("\n")
    nodes = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Import | ast.ImportFrom)]
    for node in sorted(nodes, key=lambda candidate: -candidate.lineno):
        if isinstance(node, ast.Import):
            if any(name.name.partition(".")[0] == "solvent" for name in node.names):
                raise CannotSeal(f"`{ast.unparse(node)}` would always import the draft: write `from ... import ...`")
            continue
        module = (node.module or "").removeprefix("solvent.")
        if module.split(".")[0] != "runtime":
            continue
        inner = module.removeprefix("runtime").lstrip(".")
        homes: dict[str, list[ast.alias]] = {}
        for name in node.names:
            is_shared = (inner or name.name).split(".")[0] in SHARED
            home = "solvent.runtime" if is_shared else f"solvent.runtime.releases.v{version}"
            homes.setdefault(f"{home}.{inner}".rstrip("."), []).append(name)
        statements = [ast.unparse(ast.ImportFrom(home, names, 0)) for home, names in homes.items()]
        lines[node.lineno - 1 : node.end_lineno] = [" " * node.col_offset + statement for statement in statements]
    return "\n".join(lines)


def check_draft() -> dict[str, str]:
    """Return the draft's archive. Raises `CannotSeal` if the draft or a migration has the wrong version."""
    version, following = system.RULES_VERSION, next_version(newest_sealed())
    sources = build_sources(ROOT / "runtime", version)
    if version != following and (version != newest_sealed() or sources != read_archive(version)):
        raise CannotSeal(
            f"runtime/ is not sealed version {newest_sealed()}, so it is a draft of version {following}: "
            f"set RULES_VERSION = {following} in runtime/pallets/system.py"
        )
    for migration in (upgrader for pallet in registry.PALLETS for upgrader in pallet.upgraders):
        if migration.version != version and not is_sealed(migration):
            raise CannotSeal(
                f"the migration {name_in_runtime(migration.apply)} names version {migration.version}, but is in no "
                f"archive of that version. If it is new, write on_upgrade({version}). If it was renamed or moved, "
                "keep its version and add a row to runtime/releases/sealed_names.py"
            )
    return sources


def is_sealed(migration: Migration) -> bool:
    """Return whether a migration is in the archive of the version that it names."""
    if migration.version not in DIGESTS:
        return False
    module, function = sealed_name(migration.version, name_in_runtime(migration.apply)).split(":")
    path = f"v{migration.version}/{module.replace('.', '/')}.py"
    return f"def {function}(" in read_archive(migration.version).get(path, "")


def pack(sources: Mapping[str, str]) -> bytes:
    """Return a zip file that Python can import from."""
    packed = BytesIO()
    with ZipFile(packed, "w") as archive:
        for path, text in sorted(sources.items()):
            archive.writestr(ZipInfo(path, OLDEST), text, ZIP_DEFLATED, 9)
    return packed.getvalue()


def edited(path: Path, pattern: str, addition: str) -> bytes:
    """Return a file with ``addition`` after the pattern's group, in place of the rest of the match."""
    text, count = re.subn(pattern, lambda match: match[1] + addition, path.read_text("utf-8"), count=1)
    if not count:
        raise CannotSeal(f"{path} has no line that matches {pattern}: add it")
    return text.encode()


def seal() -> None:
    """Seal the draft. Raises `CannotSeal`."""
    if FOLDER.resolve() != ROOT / "runtime" / "releases":
        raise CannotSeal(f"this Python imports Solvent from {FOLDER.resolve().parents[1]}, not {ROOT}: use ./run seal")
    version, sources = system.RULES_VERSION, check_draft()
    if version in DIGESTS:
        raise CannotSeal(f"runtime/ is version {version}, which is sealed already")
    release, digest, listing = release_of(version), digest_of(sources), FOLDER / "__init__.py"
    files = {ROOT / name: edited(ROOT / name, pattern, release) for name, pattern in VERSION_LINES.items()}
    files[listing] = edited(listing, r"(?ms)^(DIGESTS = \{.*?\n)(?=\})", f'    {version}: "{digest}",\n')
    before = {path: path.read_bytes() for path in files}
    records = [ROOT / "tests/compat/data" / release / name for name in ("vectors.json", "surface.json.xz")]
    created = [archive_path(version), *(path for path in records if not path.exists())]
    try:
        for path, data in (*files.items(), (archive_path(version), pack(sources))):
            path.write_bytes(data)
        check = f"from solvent.chain.rules import executive_of; executive_of({version})"
        for arguments in (
            ["-c", check],
            ["-m", "tests.compat.vectors", release],
            ["-m", "tests.compat.surface", "--record", release],
        ):
            if subprocess.run([sys.executable, *arguments], cwd=ROOT, check=False).returncode:
                raise CannotSeal(f"python {' '.join(arguments)} failed: see above")
    except BaseException:
        for path in created:
            path.unlink(missing_ok=True)
        for path, data in before.items():
            path.write_bytes(data)
        raise
    print(f"Sealed runtime version {version}: {len(sources)} modules, digest {digest}.")
    print(f"This is release {release}. Record, review and test it, then commit (CONTRIBUTING.md, Making a release).")


if __name__ == "__main__":
    if sys.argv[1:]:
        sys.exit(__doc__)
    try:
        seal()
    except CannotSeal as error:
        sys.exit(f"Nothing was sealed: {error}")
