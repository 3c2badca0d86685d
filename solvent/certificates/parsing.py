"""Parsers for a stranger's JSON and MessagePack, which bound time and memory before they build any value.

A limit on bytes is not enough: ``[],`` takes three bytes in a file and some seventy in memory. So values are counted.
"""

from __future__ import annotations

import json
from typing import Any

from solvent.certificates.evidence import InvalidCertificate, require

MAX_JSON_BYTES = 8 * 2**20
MAX_JSON_VALUES = 200_000
MAX_PACKED_VALUES = 300_000

FIXED_SIZES = {0xC2: 0, 0xC3: 0, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8}
"""MessagePack's markers of Booleans and integers, with the number of bytes that follow."""
STRING_PREFIXES = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""Its markers of bytes and text, with the size of their length prefix."""
ARRAY_PREFIXES = {0xDC: 2, 0xDD: 4}
"""Its markers of arrays, with the size of their length prefix."""
SHORT_ARRAYS = range(0x90, 0xA0)
SHORT_STRINGS = range(0xA0, 0xC0)


def parse_json(text: bytes, source: str) -> Any:
    """Parse UTF-8 JSON within the limits. Raises `InvalidCertificate`, whose message calls the text ``source``.

    Duplicate keys are refused, since other parsers might pick the other value.
    """
    validate_json_size(text, source)
    try:
        return json.loads(text.decode(), object_pairs_hook=_build_object, parse_int=_parse_integer)
    except (ValueError, RecursionError) as error:
        raise InvalidCertificate(f"{source} is not valid JSON: {error}") from None


def validate_json_size(text: bytes, source: str) -> None:
    """Raise `InvalidCertificate` if JSON has too many bytes or values to be parsed."""
    require(len(text) <= MAX_JSON_BYTES, f"{source} has more than {MAX_JSON_BYTES:,} bytes of JSON")
    require(count_json_values(text) <= MAX_JSON_VALUES, f"{source} has more than {MAX_JSON_VALUES:,} JSON values")


def count_json_values(text: bytes) -> int:
    """Return an upper bound on the values inside a JSON text, without parsing it."""
    # Every value but the outermost follows one of these marks. Those inside strings only make the bound stricter.
    return sum(text.count(mark) for mark in (b",", b"[", b"{"))


def parse_object(text: bytes, source: str) -> dict[str, Any]:
    """Parse a JSON object, as `parse_json` does."""
    document = parse_json(text, source)
    if not isinstance(document, dict):
        raise InvalidCertificate(f"{source} is not a JSON object")
    return document


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    entries = dict(pairs)
    if len(entries) != len(pairs):
        raise ValueError("a key appears twice")
    return entries


def _parse_integer(digits: str) -> int:
    # The safetensors library reads -0 as a float, and refuses it as a size.
    if len(digits) > 64 or digits == "-0":
        raise ValueError("an integer is too long, or is -0")
    return int(digits)


def validate_packed_size(data: bytes, source: str) -> None:
    """Raise `InvalidCertificate` if MessagePack data declares too many values, or has a type that no record has."""
    is_small = count_packed_values(data, source) <= MAX_PACKED_VALUES
    require(is_small, f"{source} has more than {MAX_PACKED_VALUES:,} values")


def count_packed_values(data: bytes, source: str) -> int:
    """Count the values that MessagePack data declares, until they exceed the limit. Raises `InvalidCertificate`."""
    position = 0
    declared = 1
    visited = 0
    while visited < declared <= MAX_PACKED_VALUES and position < len(data):
        marker = data[position]
        position += 1
        visited += 1
        if marker in STRING_PREFIXES:
            end = position + STRING_PREFIXES[marker]
            position = end + int.from_bytes(data[position:end])
        elif marker in SHORT_STRINGS:
            position += marker - SHORT_STRINGS.start
        elif marker in SHORT_ARRAYS:
            declared += marker - SHORT_ARRAYS.start
        elif marker in ARRAY_PREFIXES:
            end = position + ARRAY_PREFIXES[marker]
            declared += int.from_bytes(data[position:end])
            position = end
        elif marker in FIXED_SIZES:
            position += FIXED_SIZES[marker]
        elif 0x80 <= marker < 0xE0:  # the other markers are small integers
            raise InvalidCertificate(f"{source} is malformed")
    return declared
