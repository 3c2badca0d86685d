"""Whether a settled task had the whole audit that it asked for. Before runtime version 8, it could settle without."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from solvent.certificates.records import list_bases
from solvent.certificates.saved_evidence import evidence_folder, read_saved_settlement
from solvent.client import Client
from solvent.extrinsics.balance_checks import Reader
from solvent.machine.atomic_files import write_atomically
from solvent.ml.submitter.errors import NoResult
from solvent.reads.proven import read_confirmed
from solvent.runtime.pallets import proofs, system, tasks
from solvent.runtime.pallets.proofs.migration import AUDITED_SINCE
from solvent.runtime.pallets.proofs.settlements import SETTLEMENT_HASHES, SettlementHash

ALWAYS_AUDITED_SINCE = 8
"""The first runtime version that settles no task before its audit is complete."""


def require_audited(client: Client, task_id: bytes, *, with_ancestors: bool = False) -> None:
    """Raise `NoResult` if a task has settled without its whole audit, unless the user has accepted that."""
    for unaudited in list_unaudited(client, task_id, with_ancestors=with_ancestors):
        if _locate_acceptance(unaudited).exists():
            continue
        subject = "it" if unaudited == task_id else f"task 0x{unaudited.hex()}, which it continues,"
        raise NoResult(
            f"the model of task 0x{task_id.hex()} may be false: {subject} was paid, but the chain records no complete "
            f"audit of it. Replay it with `solvent task verify 0x{unaudited.hex()} --from KEY`, or train again under "
            f"another name. To use the model, run `solvent task result 0x{task_id.hex()} --accept unaudited`"
        )


def accept_unaudited(client: Client, task_id: bytes) -> None:
    """Let this machine use the models of a task and its ancestors although their audits are incomplete."""
    for unaudited in list_unaudited(client, task_id, with_ancestors=True):
        write_atomically(_locate_acceptance(unaudited), b"")


def list_unaudited(client: Client, task_id: bytes, *, with_ancestors: bool = False) -> list[bytes]:
    """Return the task and, if asked, its ancestors, as far as they have settled without a complete audit on record."""
    return read_confirmed(client, lambda chain: list(_find_unaudited(chain, task_id, with_ancestors)), "the audits")


def _find_unaudited(chain: Reader, task_id: bytes, with_ancestors: bool) -> Iterator[bytes]:
    since = chain.read(AUDITED_SINCE) if chain.read(system.RUNTIME_VERSION) >= ALWAYS_AUDITED_SINCE else None
    if since == 0:  # the chain has never run an earlier version
        return
    lineage = [task_id]
    for ancestor_id in lineage:  # the list grows as bases are found
        task: tasks.Task | None = chain.read(tasks.TASKS, ancestor_id)
        if task is None or task.status != tasks.TaskStatus.SETTLED:
            continue
        settled: SettlementHash | None = chain.read(SETTLEMENT_HASHES, ancestor_id)
        is_old = since is None or settled is None or settled.block < since
        if is_old and not _had_whole_audit(chain, ancestor_id, task.spec, settled):
            yield ancestor_id
        if with_ancestors:
            bases = list_bases(task.spec, chain.read(proofs.ORIGINS, ancestor_id) or ())
            lineage += [base_id for base_id in dict(bases) if base_id not in lineage]


def _had_whole_audit(chain: Reader, task_id: bytes, spec: tasks.TaskSpec, settled: SettlementHash | None) -> bool:
    """Return whether the records of a task that settled before runtime version 8 show its whole audit."""
    options = chain.read(tasks.OPTIONS, task_id) or tasks.NO_OPTIONS
    board: proofs.Board | None = chain.read(proofs.AUDITS, task_id)
    if board is not None:
        return proofs.is_fully_audited(spec, options, proofs.list_passes(board))
    result: proofs.Result | None = chain.read(proofs.RESULTS, task_id)
    if result is None or not result.audited:
        return False
    if spec.verifiers == 1:
        return True
    # Of a pruned task, the chain may only know that one verifier passed it.
    saved = read_saved_settlement(settled.record) if settled else None
    if saved is None:
        return False
    return proofs.is_fully_audited(spec, options, [replay.segments for replay in saved.settlement.replays])


def _locate_acceptance(task_id: bytes) -> Path:
    return evidence_folder() / "accepted" / task_id.hex()
