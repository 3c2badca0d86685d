"""The number of past states that a database was asked to keep, so that one forgotten option prunes none of them."""

from __future__ import annotations

from solvent.chain.storage.store import META, Store

WINDOW = META + b"window"
ARCHIVE = b"archive"


def remember_window(store: Store) -> None:
    """Record the store's window as its operator's choice."""
    value = ARCHIVE if store.window is None else b"%d" % store.window
    if store.database.get(WINDOW) != value:
        store.database.write({WINDOW: value})


def restore_window(store: Store) -> None:
    """Widen the store's window, which nobody has chosen, to the one that its database had before."""
    if store.window is None:
        return
    value = store.database.get(WINDOW)
    if value is None:
        store.window = _infer_window(store, store.window)
    elif value == ARCHIVE:
        store.window = None
    else:
        store.window = max(store.window, int(value))


def _infer_window(store: Store, default: int) -> int | None:
    """Return a window that keeps what a database has. Releases up to 0.6.0 recorded none."""
    finalized = store.finalized()
    assert finalized is not None
    oldest = store.columns.oldest(finalized.number)
    kept = finalized.number - oldest
    if kept <= default:
        return default
    # An archive begins at genesis, or at the block of a warp sync, which has no outcome.
    oldest_hash = store.hash_at(oldest)
    has_pruned = oldest > 0 and oldest_hash is not None and store.outcome(oldest_hash) is not None
    return kept if has_pruned else None
