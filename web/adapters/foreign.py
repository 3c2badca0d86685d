"""The part of cffi's interface that `solvent.ml.exact.kernels` uses, over ctypes.

Both are given the same C declarations. ctypes alone would wrap an integer that is out of range, count a negative index
from the end, and accept a misspelt field. cffi refuses these, and so does this module. A pointer is its address.
"""

from __future__ import annotations

import ctypes
import re
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np

NUMBERS: dict[str, Any] = {
    "int": ctypes.c_int,
    "int32_t": ctypes.c_int32,
    "uint32_t": ctypes.c_uint32,
    "int64_t": ctypes.c_int64,
    "uint8_t": ctypes.c_uint8,
    "float": ctypes.c_float,
}
_STRUCT = re.compile(r"(struct \w+) \{(.*?)\};", re.DOTALL)
_FUNCTION = re.compile(r"([^;()]+)\(([^()]*)\);")
_DECLARATOR = re.compile(
    r"\s*(?:const )?(?P<base>(?:struct )?\w+) (?P<star>\*?)(?P<name>\w+)(?P<sizes>(?:\[\d+\])*)\s*"
)


class Pointer(int):
    """An address that keeps the ``owner`` of its memory alive."""

    owner: object


def _point_to(address: int, owner: object) -> Pointer:
    pointer = Pointer(address)
    pointer.owner = owner
    return pointer


def _check_range(kind: Any, value: Any) -> Any:
    if kind is not ctypes.c_float and (kind(value).value or 0) != value:
        raise OverflowError(f"{value} does not fit {kind.__name__}")
    return value


class _CheckedArray:
    _type_: Any
    _length_: int

    def _validate_index(self, index: int) -> None:
        if not 0 <= index < self._length_:
            raise IndexError(f"index {index} is outside an array of {self._length_}")

    def __getitem__(self, index: int) -> Any:
        self._validate_index(index)
        return super().__getitem__(index)  # type: ignore[misc]

    def __setitem__(self, index: int, value: int) -> None:
        self._validate_index(index)
        super().__setitem__(index, _check_range(self._type_, value))  # type: ignore[misc]


class _CheckedStruct(ctypes.Structure):
    kinds: dict[str, Any]

    def __setattr__(self, name: str, value: int) -> None:
        if name not in self.kinds:
            raise AttributeError(f"{type(self).__name__} has no field {name}")
        super().__setattr__(name, _check_range(self.kinds[name], value))


def _build_array_type(element: Any, length: int) -> Any:
    return type("Array", (_CheckedArray, ctypes.Array), {"_type_": element, "_length_": length})


class _Declarator:
    """A field, parameter or function name with its type, such as ``const void *in[8]``."""

    def __init__(self, text: str) -> None:
        match = _DECLARATOR.fullmatch(text)
        if match is None:
            raise ValueError(f"cannot read the C declaration {text!r}")
        self.name = match["name"]
        self.base = match["base"]
        self.kind: Any = ctypes.c_void_p if match["star"] else (NUMBERS | {"void": None})[self.base]
        for size in reversed(re.findall(r"\d+", match["sizes"])):
            self.kind = _build_array_type(self.kind, int(size))

    def convert(self, argument: Any) -> Any:
        """Return an argument for this parameter as ctypes takes it."""
        if isinstance(argument, list):
            element = NUMBERS[self.base]
            return (element * len(argument))(*(_check_range(element, value) for value in argument))
        if isinstance(argument, ctypes.Array | ctypes.c_void_p):
            return argument
        return _check_range(self.kind, argument)


class Ffi:
    """A `cffi.FFI` for these declarations."""

    NULL = 0

    def __init__(self, declarations: str) -> None:
        self._structs = {}
        for name, body in _STRUCT.findall(declarations):
            kinds = {field.name: field.kind for field in map(_Declarator, body.split(";")[:-1])}
            self._structs[name] = type(name, (_CheckedStruct,), {"kinds": kinds, "_fields_": list(kinds.items())})

    def new(self, array_type: str, length: int) -> Any:
        return _build_array_type(self._structs[array_type.removesuffix("[]")], length)()

    def cast(self, pointer_type: str, address: int) -> int:
        return ctypes.c_void_p(address).value or self.NULL

    def from_buffer(self, array_type: str, array: np.ndarray) -> Pointer:
        if not array.flags.c_contiguous:
            raise ValueError("the array is not contiguous")
        return _point_to(array.ctypes.data, array)

    def string(self, address: int) -> bytes:
        if address == self.NULL:
            raise RuntimeError("cannot read a string at NULL")
        return ctypes.string_at(address)

    def gc(self, address: int, release: Callable[[int], object]) -> ctypes.c_void_p:
        pointer = ctypes.c_void_p(address)
        weakref.finalize(pointer, release, address)
        return pointer


class Library:
    """The declared functions of a shared library, as attributes."""

    def __init__(self, path: str, declarations: str) -> None:
        library = ctypes.CDLL(path)
        for head, listed in _FUNCTION.findall(declarations):
            result = _Declarator(head)
            parameters = [_Declarator(text) for text in listed.split(",") if text != "void"]
            function = library[result.name]
            function.restype = result.kind
            function.argtypes = [parameter.kind for parameter in parameters]
            setattr(self, result.name, partial(_call, function, parameters))


def _call(function: Any, parameters: list[_Declarator], *arguments: Any) -> Any:
    if len(arguments) != len(parameters):
        raise TypeError(f"{function.__name__} takes {len(parameters)} arguments, not {len(arguments)}")
    result = function(*map(_Declarator.convert, parameters, arguments))
    is_null = function.restype is ctypes.c_void_p and result is None
    return Ffi.NULL if is_null else result
