"""Format amounts in SOLV: `show_amount` rounds for display, and `format_amount` is exact."""

from __future__ import annotations

from solvent.runtime.amounts import format_amount as format_amount
from solvent.runtime.amounts import show_amount as show_amount
