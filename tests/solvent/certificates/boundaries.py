"""A sweep that sets each field of a folder's records and file headers to boundary values, and verifies each result.

``python -m tests.solvent.certificates.boundaries FOLDER SELECTION OPTION...`` tries ``all`` cases, a number of
random ones, or the ``extremes``, with these options of ``solvent verify``. It prints a line of JSON for each. It is a
process of its own, so that its time and memory can be limited, and needs Linux.
"""

from __future__ import annotations

import json
import resource
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest import mock

import msgspec
from click.testing import CliRunner

from solvent.certificates.evidence import LocalEvidence, LocalTask
from solvent.certificates.scores import STATEMENT_PATH
from solvent.certificates.statement import CERTIFICATE_FILE
from solvent.certificates.weights import METADATA, STATE_KEY
from solvent.cli import verify
from solvent.cli.verification import run_verification
from solvent.finality.steps import Skip, is_skip
from solvent.ml.certificates.segments import Work
from solvent.runtime.block import header_hash
from solvent.runtime.codec import Record, decode, encode, replace
from solvent.runtime.finality import Justification
from solvent.runtime.vm.check import decode_program, hash_program
from tests.solvent.certificates.chains import read_evidence, rewrite_digests, write_evidence
from tests.solvent.certificates.extremes import EXTREMES
from tests.solvent.certificates.local_folders import forge_local
from tests.solvent.certificates.own_chain import OwnChain, edit_header, read_header
from tests.support.verdicts import ACCEPTING

SEED = 0
MAX_SECONDS = 5
MAX_BYTES = 500 * 10**6
ADDRESS_SPACE = 3 * 2**30
"""Keeps a failure from exhausting the machine."""
INTEGERS = (0, 1, -1, 2**24, 2**31 - 1, 2**32 - 1, 2**62, 2**64 - 1)
JSON_ONLY = (10**70, 1e308, 0.5, None)
LONG = 20_000
SAMPLED_ITEMS = 3
"""Of a longer sequence, only so many items are changed."""
UNTYPED = ("Cannot finish the checks", "ran out of memory")
"""What the command prints for an exception that no check has raised."""

Change = Callable[[Path], bytes | None]
"""Changes a copy of the folder. Returns its genesis hash, if that has changed too."""


class VerifyRun(NamedTuple):
    """How a verification ended: ``ending`` is an exit code, ``announced`` for a large replay, or else a fault."""

    ending: str
    output: str
    seconds: float
    peak_bytes: int

    @property
    def is_orderly(self) -> bool:
        is_typed = self.ending in ("0", "1", "3", "4", "announced") and not any(map(self.output.__contains__, UNTYPED))
        return is_typed and self.seconds < MAX_SECONDS and self.peak_bytes < MAX_BYTES


class _Stop(BaseException):
    """Ends a verification, whatever errors it handles."""


def vary(value: Any, is_json: bool = False) -> Iterator[tuple[str, Callable[[], Any]]]:
    """Yield each way to set one part of a value to a boundary: its description, and a function that builds it."""
    for other in _list_boundaries(value, is_json):
        if other != value:
            size = f"length {len(other)}" if isinstance(other, bytes | str | tuple | list) else other
            yield f" = {size}", partial(lambda built: built, other)
    for key, part in _list_parts(value):
        for description, build in vary(part, is_json):
            yield f".{key}{description}", partial(_rebuild, value, key, build)


def _list_boundaries(value: Any, is_json: bool) -> list[Any]:
    if isinstance(value, bool):
        return [not value]
    if isinstance(value, int | float):
        return [*INTEGERS, *(JSON_ONLY if is_json else ())]
    if isinstance(value, bytes | str):
        letter = b"x" if isinstance(value, bytes) else "x"
        return [value[:0], value[:-1], letter * LONG]
    if isinstance(value, tuple | list):
        is_flat = all(isinstance(item, int | bytes | str) for item in value)
        last = value[-1:] or type(value)([1])
        return [value[:0], value[:-1], value + last, value + last * (LONG if is_flat else 100)]
    return []


def _list_parts(value: Any) -> list[tuple[Any, Any]]:
    if isinstance(value, Record):
        return [(name, getattr(value, name)) for name in value.__struct_fields__]
    if isinstance(value, dict):
        return list(value.items())
    if isinstance(value, tuple | list):
        items = list(enumerate(value))
        return items[: SAMPLED_ITEMS - 1] + items[SAMPLED_ITEMS - 1 :][-1:]
    return []


def _rebuild(value: Any, key: Any, build: Callable[[], Any]) -> Any:
    if isinstance(value, Record):
        return msgspec.structs.replace(value, **{key: build()})
    if isinstance(value, dict):
        return value | {key: build()}
    return type(value)([*value[:key], build(), *value[key + 1 :]])


def list_cases(folder: Path) -> dict[str, Change]:
    """Return every change of a folder, by its description."""
    paths = sorted(path.relative_to(folder).as_posix() for path in folder.rglob("*"))
    evidence = read_evidence(folder)
    is_local = isinstance(evidence, LocalEvidence)
    cases = dict(_list_local_cases(evidence) if is_local else _list_evidence_cases(folder))
    is_own_chain = not is_local and not evidence.blocks[-1].justification
    for path in paths:
        if is_own_chain and (path == CERTIFICATE_FILE or STATEMENT_PATH.fullmatch(path)):
            cases |= _list_record_cases(folder, path)
        if path.endswith(".safetensors"):
            cases |= _list_header_cases(folder, path)
        if path.endswith(".json"):
            for description, build in vary(json.loads((folder / path).read_bytes()), is_json=True):
                cases[path + description] = partial(_write_json, path, build)
    return cases


def _list_record_cases(folder: Path, statement: str) -> Iterator[tuple[str, Change]]:
    def sign(name: str, build: Callable[[], Any], copy: Path) -> bytes:
        chain = OwnChain(copy, statement)
        chain.records[name] = build()
        return chain.publish()

    for name, record in OwnChain(folder, statement).records.items():
        for description, build in vary(record):
            yield f"{statement}: {name}{description}", partial(sign, name, build)


def _list_local_cases(evidence: LocalEvidence) -> Iterator[tuple[str, Change]]:
    """Change a local record or one of its programs, and mend the hashes that name it."""

    def forge(build: Callable[[], Any], copy: Path) -> None:
        changed = build()
        tasks = list(changed.tasks)
        for index in reversed(range(min(len(tasks), len(evidence.tasks)) - 1)):
            if tasks[index].spec.base == evidence.tasks[index + 1].id:
                tasks[index] = replace(tasks[index], spec=replace(tasks[index].spec, base=tasks[index + 1].id))
        forge_local(copy, replace(changed, tasks=tuple(tasks)))

    def with_program(index: int, build: Callable[[], Any]) -> Any:
        program = encode(build())
        tasks = encode(evidence.tasks).replace(hash_program(evidence.programs[index]), hash_program(program))
        return LocalEvidence(decode(tasks, tuple[LocalTask, ...]), _rebuild(evidence.programs, index, lambda: program))

    for description, build in vary(evidence):
        yield f"evidence{description}", partial(forge, build)
    for index, program in enumerate(evidence.programs):
        for description, build in vary(decode_program(program)):
            yield f"program {index}{description}", partial(forge, partial(with_program, index, build))


def _list_evidence_cases(folder: Path) -> Iterator[tuple[str, Change]]:
    """Change the evidence and its finality proofs, without signing again."""
    evidence = read_evidence(folder)

    def write(build: Callable[[], Any], copy: Path) -> None:
        write_evidence(copy, build())

    def with_proof(index: int, build: Callable[[], Any]) -> Any:
        block = replace(evidence.blocks[index], justification=encode(build()))
        return replace(evidence, blocks=_rebuild(evidence.blocks, index, lambda: block))

    for description, build in vary(evidence):
        yield f"evidence{description}", partial(write, build)
    for index, block in _list_parts(evidence.blocks):
        if block.justification:
            proof: Any = decode(block.justification, Skip if is_skip(block.justification) else Justification)
            for description, build in vary(proof):
                yield f"finality proof {index}{description}", partial(write, partial(with_proof, index, build))


def _list_header_cases(folder: Path, path: str) -> Iterator[tuple[str, Change]]:
    header, _ = read_header(folder / path)

    def write(build: Callable[[], Any], copy: Path) -> None:
        edit_header(copy / path, lambda _: build())
        rewrite_digests(copy)

    def with_state(build: Callable[[], Any]) -> Any:
        return header | {METADATA: header[METADATA] | {STATE_KEY: json.dumps(build())}}

    def write_length(length: int, copy: Path) -> None:
        (copy / path).write_bytes((length % 2**64).to_bytes(8, "little") + (folder / path).read_bytes()[8:])
        rewrite_digests(copy)

    yield from ((f"{path}: header length = {length}", partial(write_length, length)) for length in INTEGERS)
    for description, build in vary(header, is_json=True):
        yield f"{path}: header{description}", partial(write, build)
    for description, build in vary(json.loads(header.get(METADATA, {}).get(STATE_KEY, "{}")), is_json=True):
        yield f"{path}: state{description}", partial(write, partial(with_state, build))


def _write_json(path: str, build: Callable[[], Any], copy: Path) -> None:
    (copy / path).write_text(json.dumps(build()))


def measure(folder: Path, genesis: bytes | None, *options: str) -> VerifyRun:
    """Run ``solvent verify`` in this process, until it ends, announces a large replay, or has used `MAX_SECONDS`."""

    def run_if_small(*arguments: Any, on_plan: Callable[[Work], object]) -> Any:
        def announce(work: Work) -> None:
            if work.steps > 1_000 or work.operations > 10**9 or work.memory > MAX_BYTES // 2:
                raise _Stop("announced", str(work))

        return run_verification(*arguments, on_plan=announce)

    def interrupt(*_: object) -> None:
        raise _Stop("timeout", "")

    Path("/proc/self/clear_refs").write_text("5")  # resets the peak memory
    signal.signal(signal.SIGPROF, interrupt)
    started = time.process_time()
    signal.setitimer(signal.ITIMER_PROF, MAX_SECONDS)
    try:
        with mock.patch.object(verify, "run_verification", run_if_small):
            arguments = [
                str(folder),
                *(["--genesis", genesis.hex(), *ACCEPTING] if genesis else []),
                "--threads",
                "1",
                *options,
            ]
            result = CliRunner().invoke(verify.command, arguments, catch_exceptions=False)
        ending, output = str(result.exit_code), result.output
    except _Stop as stop:
        ending, output = stop.args
    except Exception as error:
        ending, output = "exception", repr(error)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    peak_kilobytes = Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]
    return VerifyRun(ending, output, time.process_time() - started, 1024 * int(peak_kilobytes))


def list_extremes() -> dict[str, Change]:
    """Return the changes of `EXTREMES`, by name."""

    def sign(change: Callable[[OwnChain], object], copy: Path) -> bytes:
        chain = OwnChain(copy)
        change(chain)
        return chain.publish()

    return {name: partial(sign, change) for name, (change, _) in EXTREMES.items()}


def main(folder: Path, selection: str, *options: str) -> None:
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE, ADDRESS_SPACE))
    cases = list_extremes() if selection == "extremes" else list_cases(folder)
    names = list(cases)
    if selection.isdecimal():
        names = Random(SEED).sample(names, int(selection))
    evidence = read_evidence(folder)
    genesis = None if isinstance(evidence, LocalEvidence) else header_hash(evidence.genesis)
    for name in names:
        with TemporaryDirectory() as scratch:
            copy = Path(shutil.copytree(folder, Path(scratch, "model")))
            outcome = measure(copy, cases[name](copy) or genesis, *options)
        sys.stdout.write(json.dumps([name, outcome]) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
