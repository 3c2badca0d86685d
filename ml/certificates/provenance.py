"""Reporting whose the first weights of a replay were: the reader's base model's, or the publisher's."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from solvent.certificates.claims import TRAINING, Standing
from solvent.certificates.evidence import count, quote
from solvent.certificates.findings import Findings
from solvent.certificates.weights import MODEL_PREFIX, Leaf, name_model
from solvent.machine.sizes import format_size
from solvent.ml.certificates.start_tensors import PUBLISHER, Leaves
from solvent.ml.training.weights.start_weights import find_sources, list_names
from solvent.runtime.commitments import tensor_bytes
from solvent.runtime.vm.check import CheckedProgram

LISTED_KINDS = 6
LAYER_NUMBER = re.compile(r"(?<=\.)\d+(?=\.)")
UNREAD_PROGRAMS = (
    "The publisher's programs use each tensor and row as you expect, and its first weights were not fitted to "
    "anything. A replay finds tensors by content, and shows neither; --task compares them with a script."
)


class Supplied(NamedTuple):
    """A tensor of a start, its bytes, and who supplied it."""

    name: str
    size: int
    supplier: str


def trace_start(leaves: Leaves, suppliers: Mapping[Leaf, str], init: CheckedProgram | None) -> Iterator[Supplied]:
    """Yield the tensors that a first step reads. What an ``init`` program makes or changes is the publisher's."""
    if init is None:
        for name, leaf in leaves.items():
            yield Supplied(name, tensor_bytes(leaf.dtype, leaf.shape), suppliers[leaf])
        return
    sources = find_sources(init)
    model = set(name_model(name for name, _, _ in init.state).values())
    for name, _, kind in init.state:
        if name in sources:
            yield Supplied(name, kind.bytes, suppliers[leaves[sources[name]]])
        elif name in model:
            yield Supplied(name, kind.bytes, PUBLISHER)
    # An upload that only the init program reads may end up anywhere, such as in the optimizer's state.
    counted = model | set(sources.values())
    for name, _, kind in init.start_state:
        if name not in counted and suppliers[leaves[name]] == PUBLISHER:
            yield Supplied(name, kind.bytes, PUBLISHER)


def report_start(findings: Findings, tensors: Sequence[Supplied]) -> None:
    """Add to the training's row how much of the start the reader had, and which tensors the publisher supplied."""
    if findings.get_claim(TRAINING).standing is Standing.CHECKED:
        return
    sizes = Counter[str]()
    for tensor in tensors:
        sizes[tensor.supplier] += tensor.size
    total = sizes.total()
    shares = [
        f"{_show_share(size, total)} of the start's {format_size(total)} is from {supplier}"
        for supplier, size in sizes.items()
        if supplier != PUBLISHER
    ]
    remarks = shares or ["none of the start is from a base of yours"]
    published = [tensor for tensor in tensors if tensor.supplier == PUBLISHER]
    if published:
        amount = f"{count(len(published), 'tensor')} ({format_size(sizes[PUBLISHER])})"
        kinds = _list_groups((_name_kind(tensor.name), tensor) for tensor in published)
        remarks.append(f"{amount} came from the publisher: {list_names(kinds, LISTED_KINDS)}")
        names = _list_groups((LAYER_NUMBER.sub("*", tensor.name), tensor) for tensor in published)
        findings.assumed.append(f"These first weights are benign, which the publisher supplied: {', '.join(names)}.")
    findings.remark(TRAINING, "; ".join(remarks))
    findings.assumed.append(UNREAD_PROGRAMS)


def _show_share(size: int, total: int) -> str:
    """Round down, so that only the whole is 100 %."""
    return f"{1000 * size // max(total, 1) / 10:g} %"


def _name_kind(name: str) -> str:
    """Return a pattern with a tensor's layer and its own name. PEFT puts the adapter's name between them."""
    words = name.split(".")
    length = 3 if words[-2:-1] == ["default"] else 2
    return ".".join(["*", *words[-length:]])


def _list_groups(tensors: Iterable[tuple[str, Supplied]]) -> list[str]:
    """Name tensors by the patterns that they share, the largest group first."""
    groups = defaultdict[str, list[Supplied]](list)
    for pattern, tensor in tensors:
        groups[pattern].append(tensor)
    names = []
    for pattern, group in sorted(groups.items(), key=lambda item: -sum(tensor.size for tensor in item[1])):
        if len(group) == 1:
            names.append(quote(group[0].name.removeprefix(MODEL_PREFIX)))
        else:
            names.append(f"{len(group):,} of {quote(pattern.removeprefix(MODEL_PREFIX))}")
    return names
