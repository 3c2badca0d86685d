"""What is left of a market when everybody stays silent."""

from __future__ import annotations

from solvent.runtime.pallets import tasks, workers
from solvent.runtime.pallets.proofs.search import is_unstaked
from tests.support.chain import TestChain


def list_live_tasks(chain: TestChain) -> list[bytes]:
    return [name for name, task in tasks.TASKS.items(chain.state) if task.status not in tasks.OVER]


def is_at_stake(chain: TestChain) -> bool:
    """Whether anything is left but proofs that wait for verifiers, and lock no stake."""
    is_locked = any(True for _ in workers.LOCKS.items(chain.state))
    return is_locked or not all(is_unstaked(chain.state, name) for name in list_live_tasks(chain))


def wait_until_nothing_is_at_stake(chain: TestChain, blocks: int) -> None:
    for _ in range(blocks):
        if not is_at_stake(chain):
            return
        chain.author()
    raise AssertionError("a stake, or a task without a proof, waits for ever")
