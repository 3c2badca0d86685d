"""A publisher with a development chain of its own, which signs any records, and mends every hash that names them."""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from solvent.certificates.evidence import Entries, Evidence, Finalized
from solvent.certificates.finality import CHAIN_KEYS
from solvent.certificates.plans import decode_plan, encodes_plan, hash_entry
from solvent.certificates.records import TASK_MAPS, verify_evidence
from solvent.certificates.scores import name_results, name_statement
from solvent.certificates.statement import CERTIFICATE_FILE, MODEL_FILE, build_claims, split_statement
from solvent.node.keystore import development_signer
from solvent.runtime import merkle
from solvent.runtime.block import Seal, header_hash, seal_message
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import system, timestamp
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import decode_program
from solvent.runtime.vm.plan import StepPlan
from solvent.runtime.vm.program import Program
from tests.solvent.certificates.chains import rewrite_digests


class OwnChain:
    """The records behind one statement of a folder. Mutable: change its ``records``, and then `publish` them.

    Their names are ``genesis``, ``founding parameters``, ``header``, ``parameters``, ``time``, ``program N``, and such
    as ``tasks N`` or ``proofs N`` for a task's entries. Task 0 is the certified one, and its ancestors follow.
    """

    def __init__(self, folder: Path, statement: str = CERTIFICATE_FILE) -> None:
        self.folder = folder
        self._statement = statement
        _, self._evidence = split_statement((folder / statement).read_bytes())
        evidence = self._evidence
        self.ids = list(verify_evidence(evidence).lineage)
        self._values = {key: value for group in evidence.entries for key, value in group.values}
        self._renamed: dict[bytes, bytes] = {}
        founders = dict(evidence.founders.values)
        self.records: dict[str, Any] = {
            "genesis": evidence.genesis,
            "founding parameters": system.PARAMETERS.decode_value(founders[system.PARAMETERS.key]),
            "header": evidence.blocks[-1].header,
            "parameters": system.PARAMETERS.decode_value(self._values[system.PARAMETERS.key]),
            "time": timestamp.NOW.decode_value(self._values[timestamp.NOW.key]),
        }
        self._roots: list[bytes] = []
        for data in evidence.programs:
            self.add_program(decode_plan(data) if encodes_plan(data) else decode_program(data))
        for number, task_id in enumerate(self.ids):
            for stored in TASK_MAPS:
                if value := self._values[stored.key(task_id)]:
                    self.records[f"{stored.name} {number}"] = stored.decode_value(value)

    def change_spec(self, number: int = 0, **changes: Any) -> None:
        task = self.records[f"tasks {number}"]
        self.records[f"tasks {number}"] = replace(task, spec=replace(task.spec, **changes))

    def add_program(self, program: Program | StepPlan) -> bytes:
        """Add a program or a plan to the records, unless they have it, and return its root."""
        root = hash_entry(encode(program))
        if root not in self._roots:
            self.records[f"program {len(self._roots)}"] = program
            self._roots.append(root)
        return root

    def name_program(self, root: bytes) -> str:
        """Return the name of the record with a program."""
        return f"program {self._roots.index(root)}"

    def publish(self) -> bytes:
        """Write the records into the folder, and return the chain's genesis hash."""
        records = [record for name, record in self.records.items() if name.startswith("program ")]
        for old, record in zip(self._roots, records, strict=True):
            self._renamed[old] = hash_entry(encode(record))
        programs = tuple(self._encode(record) if isinstance(record, StepPlan) else encode(record) for record in records)
        self._renamed |= zip(self._roots, map(hash_entry, programs), strict=True)
        for number, task_id in reversed(list(enumerate(self.ids))):
            self._renamed[task_id] = hash_tagged(b"solvent:task", self._encode(self.records[f"tasks {number}"].spec))
        parameters = {system.PARAMETERS.key: encode(self.records["founding parameters"])}
        genesis, founders = self._evidence.genesis, self._evidence.founders
        if not parameters.items() <= set(founders.values):
            root, founders = _prove(dict(founders.values) | parameters)
            genesis = replace(genesis, state_root=root)
        if self.records["genesis"] != self._evidence.genesis:
            genesis = self.records["genesis"]
        self._renamed[header_hash(self._evidence.genesis)] = header_hash(genesis)

        block, entries = self._sign_block(header_hash(genesis))
        task_id = self._renamed[self.ids[0]]
        self._write(Evidence(task_id, genesis, founders, (block,), (entries,), (), programs))
        return header_hash(genesis)

    def _encode(self, record: Any) -> bytes:
        data = encode(record)
        for old, new in self._renamed.items():
            data = data.replace(old, new)
        return data

    def _rename(self, text: str) -> str:
        for old, new in self._renamed.items():
            text = text.replace(old.hex(), new.hex())
        return text

    def _sign_block(self, genesis: bytes) -> tuple[Finalized, Entries]:
        values = {key: self._values[key] for key in CHAIN_KEYS}
        values[system.GENESIS_HASH.key] = encode(genesis)
        values[system.PARAMETERS.key] = encode(self.records["parameters"])
        values[timestamp.NOW.key] = encode(self.records["time"])
        for number, task_id in enumerate(self.ids):
            for stored in TASK_MAPS:
                record = self.records.get(f"{stored.name} {number}")
                values[stored.key(self._renamed[task_id])] = b"" if record is None else self._encode(record)
        root, entries = _prove(values)
        header = replace(self.records["header"], state_root=root)
        seal = Seal(development_signer("Alice").sign(seal_message(header, genesis)))
        return Finalized(replace(header, digest=(*header.digest[:-1], seal)), b""), entries

    def _write(self, evidence: Evidence) -> None:
        folder = self.folder
        document = json.loads(self._rename((folder / self._statement).read_text()))
        document["predicate"]["evidence"] = b64encode(encode(evidence)).decode()
        with suppress(Exception):  # the reader fails in the same place, before it compares the claims
            document["predicate"].update(build_claims(verify_evidence(evidence)))
        if self._statement == CERTIFICATE_FILE:
            (folder / CERTIFICATE_FILE).write_text(json.dumps(document))
            edit_header(folder / MODEL_FILE, lambda header: json.loads(self._rename(json.dumps(header))))
            rewrite_digests(folder)
            return
        path = name_statement(evidence.task)
        document["subject"][0]["name"] = name_results(path)
        (folder / self._statement).unlink()
        (folder / name_results(self._statement)).rename(folder / name_results(path))
        (folder / path).write_text(json.dumps(document))


def _prove(values: dict[bytes, bytes]) -> tuple[bytes, Entries]:
    tree = merkle.update(lambda path: None, {key: value for key, value in values.items() if value})
    return tree.root, Entries(tuple(values.items()), merkle.prove(tree.nodes.get, list(values)))


def read_header(file: Path) -> tuple[Any, bytes]:
    """Return the header of a safetensors file, and the bytes after it."""
    content = file.read_bytes()
    end = 8 + int.from_bytes(content[:8], "little")
    return json.loads(content[8:end]), content[end:]


def edit_header(file: Path, change: Callable[[Any], Any]) -> None:
    """Replace the header of a safetensors file with what ``change`` makes of it."""
    header, tensors = read_header(file)
    text = json.dumps(change(header), separators=(",", ":")).encode()
    file.write_bytes(len(text).to_bytes(8, "little") + text + tensors)
