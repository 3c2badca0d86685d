"""Checks of single operators: that a program is refused, or that its result has the expected bits."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from solvent.runtime.errors import ProgramError
from solvent.runtime.vm.check import check_program
from solvent.runtime.vm.program import Input, Named, Node, Program
from tests.runtime.vm.numeric import SPECIALS_F32, F, bits_of, f32_array
from tests.runtime.vm.programs import Array


def applied(op: str, attributes: tuple[int, ...], *types: tuple[str, tuple[int, ...]]) -> Program:
    inputs = tuple(Input("state", f"x{i}", dtype, shape) for i, (dtype, shape) in enumerate(types))
    return Program(1, inputs, (Node(op, attributes, tuple(range(len(types)))),), (), (Named("out", len(types)),))


def refuse(program: Program, message: str) -> None:
    with pytest.raises(ProgramError, match=re.escape(message)):
        check_program(program)


def same(given: Array, wanted: Any) -> None:
    wanted = np.asarray(wanted)
    assert given.shape == wanted.shape
    assert given.dtype == wanted.dtype
    if wanted.dtype == F:
        assert given.view(np.uint32).tolist() == bits_of(wanted).tolist()
    else:
        assert given.tolist() == wanted.tolist()


def draw(seed: int, *shape: int, scale: float = 1.0, specials: bool = False) -> Array:
    generator = np.random.default_rng(seed)
    values = (generator.standard_normal(shape) * scale).astype(F)
    if specials:
        flat = values.reshape(-1)
        places = generator.integers(0, flat.size, flat.size // 3)
        flat[places] = generator.choice(f32_array(SPECIALS_F32), places.size)
    return values


def bits(value: float) -> int:
    return int(F(value).view(np.uint32))


def elementwise(function: Callable[..., Any]) -> Callable[..., Array]:
    def apply(*arrays: Array) -> Array:
        with np.errstate(all="ignore"):
            rows = zip(*(array.reshape(-1) for array in np.broadcast_arrays(*arrays)), strict=True)
            values = [function(*row) for row in rows]
        return np.array(values).reshape(np.broadcast_shapes(*(array.shape for array in arrays)))

    return apply
