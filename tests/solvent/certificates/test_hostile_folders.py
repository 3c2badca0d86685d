"""A hostile folder is refused within limits of time and memory, and its text stays text."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tracemalloc
import zlib
from base64 import b64encode, b85encode
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from solvent.certificates import InvalidCertificate
from solvent.certificates import folder as folder_module
from solvent.certificates.evidence import quote
from solvent.certificates.parsing import MAX_JSON_BYTES, MAX_JSON_VALUES, MAX_PACKED_VALUES, validate_packed_size
from solvent.certificates.statement import CERTIFICATE_FILE, MAX_BYTES, MAX_PROOF_BYTES, MODEL_FILE, SCALARS_FILE
from solvent.formats.model_format import MAX_ENCODED, MAX_JSON, decode_format
from solvent.runtime.codec import encode, replace
from tests.solvent.certificates.chains import edit_statement, read_evidence, rewrite_digests, write_evidence
from tests.solvent.certificates.conftest import Settled
from tests.support.verdicts import verify_accepting

pytestmark = pytest.mark.extended
Change = Callable[[Path], object]


def with_certificate(build: Callable[[], str]) -> Change:
    return lambda folder: (folder / CERTIFICATE_FILE).write_text(build(), encoding="utf-8")


def with_header(build: Callable[[], object], data_bytes: int = 4) -> Change:
    def change(folder: Path) -> None:
        header = json.dumps(build(), separators=(",", ":")).encode()
        (folder / MODEL_FILE).write_bytes(len(header).to_bytes(8, "little") + header)
        rewrite_digests(folder)
        os.truncate(folder / MODEL_FILE, 8 + len(header) + data_bytes)
        if data_bytes < 2**20:
            rewrite_digests(folder)

    return change


def describe_tensor(shape: list[int], end: int = 4) -> dict[str, object]:
    return {"dtype": "F32", "shape": shape, "data_offsets": [0, end]}


def pack_many_values(folder: Path) -> None:
    packed = b"\xdd" + (15_000_000).to_bytes(4) + b"\x90" * 15_000_000
    edit_statement(folder, lambda document: document["predicate"].update(evidence=b64encode(packed).decode()))


def fill_every_limit(folder: Path) -> None:
    """Stay just inside the limits on bytes and on both kinds of values."""
    write_evidence(folder, replace(read_evidence(folder), programs=(bytes(52),) * (MAX_PACKED_VALUES - 2000)))
    claims = [{}] * (MAX_JSON_VALUES // 2 - 1000)
    edit_statement(folder, lambda document: document["predicate"].update(tasks=claims, text="\U0001f600" + "a" * 2**21))


def fill_programs(folder: Path) -> None:
    write_evidence(folder, replace(read_evidence(folder), programs=(bytes(MAX_BYTES * 3 // 4 - 2**17),)))


def fill_finality_proof(folder: Path) -> None:
    evidence = read_evidence(folder)
    blocks = (replace(evidence.blocks[-1], justification=bytes(MAX_PROOF_BYTES)),)
    write_evidence(folder, replace(evidence, blocks=blocks))


CASES: dict[str, tuple[Change, str]] = {
    "long certificate": (lambda folder: os.truncate(folder / CERTIFICATE_FILE, MAX_BYTES + 1), "is larger than"),
    "many lists": (with_certificate(lambda: '{"a":[' + "[]," * 2**21 + "[]]}"), "JSON values"),
    "wide text": (with_certificate(lambda: '{"a":"\U0001f600' + "a" * (MAX_BYTES - 20) + '"}'), "besides its evidence"),
    "deep nesting": (with_certificate(lambda: "[" * 100_000), "not valid JSON"),
    "many packed values": (pack_many_values, "values"),
    "all limits": (fill_every_limit, "more programs than"),
    "long program": (fill_programs, "not one that its tasks name"),
    "long proof": (fill_finality_proof, "besides programs"),
    "long header": (with_header(lambda: {"w": "a" * MAX_JSON_BYTES}), "header .* is larger than"),
    "high rank": (with_header(lambda: {"w": describe_tensor([9] * 150_000)}), "rank above 8"),
    "huge size": (with_header(lambda: {"w": describe_tensor([10**60])}), "invalid shape"),
    "many tensors": (with_header(lambda: dict.fromkeys(map(str, range(100_000)), 0)), "tensors"),
    "sparse weights": (with_header(lambda: {"w": describe_tensor([2**33], 2**35)}, 2**35), "of another task"),
    "sparse scalars": (lambda folder: os.truncate(folder / SCALARS_FILE, 2**35), "is larger than"),
}
MEASURE = """
import json, sys, time
from solvent.certificates import InvalidCertificate, verify_folder

# Normalize CPU times by a calibration loop, which takes about one second on an AMD EPYC.
start = time.process_time()
sum(number * number for number in range(14_000_000))
second = time.process_time() - start
results = []
for folder in sys.argv[2:]:
    start = time.process_time()
    try:
        verify_folder(folder, bytes.fromhex(sys.argv[1]))
    except InvalidCertificate as error:
        results.append((str(error), (time.process_time() - start) / second))
peak = open("/proc/self/status").read().split("VmHWM:")[1].split()[0]
print(json.dumps([results, 1024 * int(peak)]))
"""


@pytest.mark.thorough
@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="needs Linux")
def test_a_folder_beyond_a_limit_is_refused_within_a_second_and_200_mb(dev: Settled, tmp_path: Path) -> None:
    for name, (change, _) in CASES.items():
        change(dev.copy(tmp_path / name))
    command = [sys.executable, "-c", MEASURE, dev.site.genesis.hex(), *CASES]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, check=True).stdout
    results, peak_bytes = json.loads(output)
    for (name, (_, cause)), (message, seconds) in zip(CASES.items(), results, strict=True):
        assert re.search(cause, message), name
        assert seconds < 1, name
    assert peak_bytes < 200 * 10**6


def test_a_submitters_format_of_nested_lists_is_refused_before_it_is_parsed() -> None:
    nested = "[" * 50 + "]" * 50
    text = '{"model": [' + ",".join([nested] * (MAX_JSON // 102)) + "]}"
    encoded = b85encode(2 * zlib.compress(text.encode())).decode()
    assert len(encoded) <= MAX_ENCODED
    tracemalloc.start()
    try:
        assert decode_format(encoded) is None
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 4 * MAX_JSON


def test_a_pipe_is_not_opened_and_a_crowded_folder_is_refused(
    dev: Settled, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = dev.copy(tmp_path / "model")
    os.mkfifo(folder / "train.log")
    assert verify_accepting(folder, dev.site.genesis, accept_unconfirmed=True).uncovered == ["train.log"]
    monkeypatch.setattr(folder_module, "MAX_ENTRIES", 5)
    with pytest.raises(InvalidCertificate, match="more than 5 entries"):
        verify_accepting(folder, dev.site.genesis)
    (folder / "train.log").replace(folder / MODEL_FILE)
    with pytest.raises(InvalidCertificate, match="not a regular file"):
        verify_accepting(folder, dev.site.genesis)


def test_trust_is_checked_before_the_evidence_is_read(dev: Settled, tmp_path: Path) -> None:
    folder = dev.copy(tmp_path / "model")
    write_evidence(folder, replace(read_evidence(folder), entries=()))
    with pytest.raises(InvalidCertificate, match="from another chain"):
        verify_accepting(folder, bytes(32))
    with pytest.raises(InvalidCertificate, match="does not contain the checkpoint"):
        verify_accepting(folder, checkpoint=bytes(32))
    with pytest.raises(InvalidCertificate, match="anybody can start a chain"):
        verify_accepting(folder)


def test_untrusted_text_is_one_code_span_of_printable_ascii(dev: Settled, tmp_path: Path) -> None:
    text = "`<img src=x>`\n\x1b[2K\u202e"
    assert quote(text) == r"`\x60<img src=x>\x60\n\x1b[2K\u202e`"
    assert str(InvalidCertificate(text)).isprintable()
    folder = dev.copy(tmp_path / "model")
    (folder / text).touch()
    (doubt,) = verify_accepting(folder, dev.site.genesis, accept_unconfirmed=True).findings.unconfirmed
    assert quote(text) in doubt


def test_the_count_of_packed_values_is_exact_for_every_type() -> None:
    random = Random(0)
    sizes = (0, 15, 16, 31, 32, 255, 256, 2**16)
    values = [True, False, *(2**bits for bits in range(63)), *(-(2**bits) for bits in range(63))]
    leaves: list[object] = [*values, *(b"\xdd" * size for size in sizes), *("\u0780" * size for size in sizes)]
    leaves += [(0,) * size for size in sizes]
    random.shuffle(leaves)
    free = MAX_PACKED_VALUES - len(leaves) - sum(sizes) - 2
    validate_packed_size(encode((*leaves, (0,) * free)), "data")
    with pytest.raises(InvalidCertificate, match="values"):
        validate_packed_size(encode((*leaves, (0,) * (free + 1))), "data")
