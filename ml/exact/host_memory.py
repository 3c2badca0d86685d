"""The memory of a placed program on the host, which the C and NumPy machines share."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence

import numpy as np

from solvent.ml.exact import backend
from solvent.ml.exact.backend import DTYPES, Array, Placement
from solvent.runtime.vm.schedule import ALIGNMENT
from solvent.runtime.vm.types import TensorType


class HostBlock:
    """The memory of one placement, or of several that take turns (`Backend.open_together`). Mutable."""

    def __init__(self, placements: Iterable[Placement]) -> None:
        size = max(placement.size - placement.read_only for placement in placements)
        block = backend.allocate(size + ALIGNMENT)
        self.content = block[-block.ctypes.data % ALIGNMENT :]
        self.outside: dict[int, Array] = {}
        """The bytes of each read-only input, by its offset."""
        self.user: Placement | None = None
        """The placement whose constants are in the block."""
        self.settled: dict[int, str] = {}
        """The offset of each tensor that a kernel of `solvent.ml.exact.row_updates` wrote last, and that kernel."""


class HostMemory(ABC):
    """One block of memory, and the read-only inputs, which stay in the caller's arrays if they can. Mutable."""

    def __init__(self, placement: Placement, types: Sequence[TensorType], block: HostBlock) -> None:
        self._placement, self._types = placement, types
        self._shared = block
        self._block, self._outside = block.content, block.outside
        self._views: dict[int, Array] = {}

    @abstractmethod
    def run_once(self) -> None:
        """Execute the placement's ``once`` instructions."""

    @abstractmethod
    def moved(self, offset: int, address: int) -> None:
        """Handle a new address of the read-only input at an offset."""

    def take_over(self) -> None:
        """Get ready to run, if another machine has used the block since this one did."""
        if self._shared.user is not self._placement:
            self._shared.user = None
            for offset, storage in self._outside.items():
                self.moved(offset, storage.ctypes.data)
            self.run_once()
            self._shared.user = self._placement

    def place(self, value: int) -> Array:
        """Return the bytes from the start of a buffer on."""
        offset = self._placement.offset[value] - self._placement.read_only
        return self._block[offset:] if offset >= 0 else self._outside[self._placement.offset[value]]

    def list_addresses(self) -> list[int]:
        """Return the address of every buffer. Those of read-only inputs mean nothing: see `moved`."""
        base = self._block.ctypes.data - self._placement.read_only
        return [base + offset for offset in self._placement.offset]

    def write(self, value: int, array: Array) -> None:
        self.take_over()
        offset = self._placement.offset[value]
        self._shared.settled.pop(offset, None)
        if offset < self._placement.read_only:
            is_lent = not array.flags.writeable and array.flags.c_contiguous and array.flags.aligned
            if is_lent or offset not in self._outside or not self._outside[offset].flags.writeable:
                storage = array.reshape(-1).view(np.uint8) if is_lent else backend.allocate(array.nbytes)
                self._outside[offset] = storage
                self.moved(offset, storage.ctypes.data)
            if is_lent:
                return
        np.copyto(self.view(value), array)

    def read(self, value: int, room: Array | None = None) -> Array:
        return backend.copy_array(self.view(value), room)

    def view(self, value: int) -> Array:
        """Return a value without copying it. It is valid until the next instruction runs."""
        view = self._views.get(value)
        if view is None:
            kind = self._types[value]
            view = self.place(value)[: kind.bytes].view(DTYPES[kind.dtype]).reshape(kind.shape)
            if self._placement.offset[value] >= self._placement.read_only:
                self._views[value] = view
        return view

    def read_bytes(self, value: int, start: int, stop: int) -> Array:
        return self.place(value)[start:stop]

    def write_bytes(self, value: int, start: int, data: bytes) -> None:
        self._shared.settled.pop(self._placement.offset[value], None)
        self.place(value)[start : start + len(data)] = np.frombuffer(data, np.uint8)
