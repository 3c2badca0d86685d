"""A limit on the nesting of JSON, like that of native Python.

Python's parser cannot see the browser's call stack. It would overflow it, which ends the worker without a verdict.
"""

from __future__ import annotations

import json
import re
from typing import Any

MAX_DEPTH = 1000
STRING_OR_BRACKET = re.compile(r'"(?:[^"\\]++|\\.)*+"?|(?P<array>\[)|(?P<object>\{)|(?P<end>[\]}])', re.DOTALL)


def limit_json_depth() -> None:
    """Make every JSON decoder of this process raise `RecursionError` beyond `MAX_DEPTH`."""
    decode = json.JSONDecoder.raw_decode

    def raw_decode(self: json.JSONDecoder, s: str, idx: int = 0) -> tuple[Any, int]:
        _validate_depth(s, idx)
        return decode(self, s, idx)

    json.JSONDecoder.raw_decode = raw_decode  # type: ignore[method-assign]


def _validate_depth(text: str, start: int) -> None:
    depth = 0
    for token in STRING_OR_BRACKET.finditer(text, start):
        kind = token.lastgroup
        if kind:
            depth += -1 if kind == "end" else 1
        if depth > MAX_DEPTH:
            raise RecursionError(f"maximum recursion depth exceeded while decoding a JSON {kind} from a unicode string")
