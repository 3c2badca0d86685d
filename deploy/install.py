"""Install packages with pip for the Makefile: show a line of progress, and keep pip's output in a log.

It runs in a new environment, so it uses only the standard library.
"""

from __future__ import annotations

import argparse
import compileall
import os
import shutil
import subprocess
import sys
import sysconfig
import time
import tomllib
import warnings
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from importlib.util import cache_from_source
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOG = Path(sys.prefix) / "install.log"
LINES_SHOWN_ON_FAILURE = 25
ADVICE = """If it says 'Retrying', check the network. A conflict with a constraint usually means that the index does not
offer the version in constraints.txt. The same command resumes the installation."""
OWN_EXTRAS = "solvent["


def list_requirements(extra: str) -> list[str]:
    """Return the requirements of one of Solvent's extras, with those of the extras that it includes.

    Given ``.[extra]``, pip would compile the kernels again. Given ``solvent[extra]``, it may search the index for a
    package of that name, which is not ours.
    """
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    requirements = []
    for requirement in project["optional-dependencies"][extra]:
        if requirement.startswith(OWN_EXTRAS):
            for included in requirement.removeprefix(OWN_EXTRAS).removesuffix("]").split(","):
                requirements += list_requirements(included)
        else:
            requirements.append(requirement)
    return requirements


def read_log(start: int) -> list[str]:
    """Return the log's lines from byte ``start`` on, without blank ones."""
    text = LOG.read_bytes()[start:].decode(errors="replace")
    return [line for line in text.splitlines() if line.strip()]


def show_status(text: str) -> None:
    """Replace the current line of a terminal. Files and pipes get no such updates."""
    if sys.stdout.isatty():
        width = shutil.get_terminal_size().columns - 1
        print(f"\r\033[K{text[:width]}", end="", flush=True)


def run_logged(command: list[str], log_start: int) -> bool:
    """Run a command with its output in the log, and return whether it succeeded."""
    with (
        LOG.open("ab") as log,
        subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process,
    ):
        while True:
            try:
                return process.wait(timeout=0.5) == 0
            except subprocess.TimeoutExpired:
                lines = read_log(log_start)
                show_status(f"  {lines[-1].strip()}" if lines else "")


def compile_bytecode() -> None:
    """Compile Solvent, and the installed modules that have no bytecode, on all cores. pip would use only one."""
    site = Path(sysconfig.get_path("purelib"))
    # The libraries' own tests are a seventh of their source, and never run here.
    installed = (source for source in site.rglob("*.py") if "tests" not in source.relative_to(site).parts)
    sources = [source for source in installed if not Path(cache_from_source(str(source))).exists()]
    # Solvent stays in the clone, where a pull outdates its bytecode. With PYTHONDONTWRITEBYTECODE, no import renews it.
    for folder, _, names in os.walk(ROOT / "solvent", followlinks=True):
        sources += [Path(folder, name) for name in names if name.endswith(".py")]
    # Like pip, ignore errors and warnings: some packages ship invalid examples.
    with ProcessPoolExecutor(initializer=warnings.simplefilter, initargs=("ignore",)) as pool:
        list(pool.map(partial(compileall.compile_file, quiet=2), sources, chunksize=50))


def install(title: str, pip_arguments: list[str]) -> bool:
    """Run ``pip install`` with the tested versions, and return whether it succeeded."""
    print(f"Installing {title} ...", flush=True)
    began = time.monotonic()
    log_start = LOG.stat().st_size if LOG.exists() else 0
    pip = [sys.executable, "-u", "-m", "pip", "install", "--disable-pip-version-check", "--no-compile"]
    succeeded = run_logged([*pip, "--constraint", "constraints.txt", *pip_arguments], log_start)
    if succeeded:
        show_status("  Compiling bytecode")
        compile_bytecode()
    show_status("")
    if succeeded:
        print(f"  done in {time.monotonic() - began:.0f} s", flush=True)
    else:
        print(*read_log(log_start)[-LINES_SHOWN_ON_FAILURE:], sep="\n", file=sys.stderr)
        print(f"\nCould not install {title}. All of pip's output is in {os.path.relpath(LOG)}.", file=sys.stderr)
        print(ADVICE, file=sys.stderr)
    return succeeded


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("title", help="what to call the packages in the progress line; pip's arguments follow")
    parser.add_argument("--extra", help="also install the requirements of this extra")
    options, pip_arguments = parser.parse_known_args()
    if options.extra:
        pip_arguments += list_requirements(options.extra)
    try:
        return 0 if install(options.title, pip_arguments) else 1
    except KeyboardInterrupt:
        print("\nInterrupted. The same command resumes the installation.", file=sys.stderr)
        return 130


if __name__ == "__main__":
    sys.exit(main())
