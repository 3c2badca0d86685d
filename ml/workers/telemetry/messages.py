"""The sentences of a worker's text log. The JSON log has the events' fields instead."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from solvent.amounts import format_amount, show_amount
from solvent.runtime.pallets.tasks import OVER
from solvent.runtime.pallets.workers.presence import FELL_SILENT

BALANCES = frozenset({"bond"})
"""Amounts that are shown exactly."""
AMOUNTS = BALANCES | frozenset({"earned", "slashed", "amount", "expected", "cost"})
"""Fields that hold units of balance."""
SIZES = frozenset({"memory", "disk", "freed", "bytes"})
"""Fields that hold bytes."""
YES_OR_NO = {
    "private": ("private tasks too", "no private tasks"),
    "same": ("matches", "differs from"),
    "confirmed": ("nothing wrong", "an error"),
    "agrees": ("matches", "differs from"),
    "forced": ("a forced error", "the true one"),
    "fit": ("fit", "not fit"),
    "passed": ("within", "outside"),
}
"""A field that is true or false -> the words for each."""

SENTENCES: dict[str, str | tuple[str, ...]] = {
    "started": "Working as {account} through the node {url}, with files in {folder}. Jobs at a time: {jobs}.",
    "failed": "Cannot continue: {error}",
    "disk_limited": "Using at most {bytes} of disk, because {reason}.",
    "metrics_served": "Serving metrics on port {port}.",
    "ask_set": "Asking {price} nano-SOLV per gas. Jobs accepted at a time: {capacity}.",
    "paused": "Taking no new jobs.",
    "finishing": "Told to finish: taking no new work, and stopping once the open work has ended.",
    "switching_off": "{line}",
    "finished": "Idle until it is stopped. It takes jobs again when it is restarted.",
    "cap_near": "The proxy key has spent {spent} of its cap of {cap}: {advice}.",
    "left_unannounced": "Cannot tell the chain that this worker stops, so it may still be given jobs: {error}",
    "left_the_market": "Stopping: {reason}",
    "not_rejoining": "This worker has left the market; {advice}.",
    "refused": (
        "Cannot work on task {task} for now: {error}",
        "Cannot continue for now: {error}; {advice}",
        "Cannot continue for now: {error}",
    ),
    "connection": "{detail}",
    "blob_lost": "{detail}",
    "registered": "Registered {account} with a bond of {bond}, asking {price} nano-SOLV per gas.",
    "bonded": "Raised the bond to {bond}.",
    "bond_not_raised": "The bond stays at {bond}: {reason}",
    "limits_stated": "Published limits of {memory} of memory and {disk} of disk.",
    "terms_stated": "Taking {private}, staking {max_stake} on a job, and promising {gflops} GFLOP/s.",
    "tolerant_taken": "Taking tolerant tasks too.",
    "tolerant_refused": "Taking no more tolerant tasks.",
    "rules_declared": "Declared support for runtime version {version}.",
    "runtime_outdated": "The network's {reason}.",
    "offer_not_updated": "Finishing the jobs at hand, but the offer on chain is out of date: {reason}",
    "second_copy": "Two copies are at work: {reason}. {advice}.",
    "ask_paused": "Taking no new jobs: {reason}",
    "overcommitted": "Lower an option: {reason}.",
    "gpu_failed": "Task {task} continues on the CPU: {error}",
    "gpu_lost": "Cannot use {device} until its process restarts: {error}",
    "cluster_changed": "Usable machines in the cluster: {machines}.",
    "machine_lost": "Lost the machine {machine}. What it had not finished is computed again.",
    "machine_unusable": "Cannot use the machine {machine}: {reason}",
    "computing_locally": "Computing task {task} in this process: {reason}",
    "spreading": "Spreading the steps of each update of task {task} over the cluster.",
    "not_spread": "Training task {task} on one machine at a time: {reason}",
    "replaying_alone": "Replaying the other segments of task {task} one at a time, since a replay failed: {reason}",
    "ask_resumed": "Taking jobs again; {reason}.",
    "declined": "Declined task {task}: {reason}",
    "downloads_deleted": "Freed {freed} of downloads that no task uses.",
    "files_deleted": "Freed {freed} of task {task}, which has ended.",
    "files_not_deleted": "Cannot delete the files of task {task}, which has ended: {error}",
    "base_fetched": "Downloaded the base model of task {task} from {url}.",
    "base_not_fetched": "Cannot download the base model of task {task}; asking the node instead: {error}",
    "joined": "Checking proofs: task {task} is expected to earn {expected} and cost {cost}.",
    "left": "Not checking proofs: task {task} is expected to earn {expected} and cost {cost}.",
    "states_skipped": "The solver of task {task} does not serve the checkpoints of {segments}.",
    "state_demanded": "Demanded a checkpoint of task {task} on chain: {reason}",
    "state_awaited": "Waiting for the checkpoint of segment {segment} of task {task}, which another worker demanded.",
    "state_placed": "Answered the demand for the checkpoint of segment {segment} of task {task}.",
    "state_recomputed": "Recomputed the checkpoint of segment {segment} of task {task}.",
    "state_restored": "Restored the checkpoint of segment {segment} of task {task}; {left} still missing.",
    "model_offered": "Offered the model of task {task} for storage. No verifier is drawn until others have it.",
    "model_unchecked": "Cannot check the encrypted model of task {task}: {reason}.",
    "holder_challenged": "Challenged holder {holder} to post chunk {chunk} of tensor {item}.",
    "node_away": "Cannot reach the node; retrying: {error}",
    "node_changed": "Failed over: {detail}",
    "node_unusable": "Cannot use the node {url}: {reason}",
    "obstructed": "Duties are at risk ({cause}): {detail}",
    "unobstructed": "No longer hindered by {cause}, after {seconds} s.",
    "fined": "Fined {amount} for task {task}. Reason: {reason}. Likely cause: {cause}",
    "waiting_for_node": "Waiting for the node {url} to sync; it is at block {block}.",
    "node_back": "Reconnected after {away_seconds} s.",
    # Training
    "accepted": "Accepted task {task}: {steps} steps on {samples} samples.",
    "fetched_by_url": "Downloaded {bytes} of a task's files from their URL.",
    "not_shared": "Cannot upload the downloaded file {root} to the node: {error}",
    "resumed": "Resuming the training at step {step} of {steps}.",
    "progress": "Task {task} is at step {step} of {steps}, with a loss of {loss}.",
    "checkpoint": "Saved the checkpoint {root} at step {step}, with a loss of {loss}.",
    "stopped_training": "Stopped training at step {step}.",
    "heartbeat_lost": "Cannot report the training's progress to the chain: {error}",
    "losses_lost": "Cannot publish the losses of task {task}: {error}",
    "metrics_lost": "Cannot publish the training metrics of task {task}: {error}",
    "published_later": "Cannot upload the checkpoint of step {step} yet: {error}",
    "proof_registered": "Registered the proof of task {task}, with {checkpoints} checkpoints.",
    "state_brought": "Uploaded the requested file {file} ({bytes}).",
    # Audits and disputes
    "audit_accepted": "Accepted the audit of task {task}.",
    "audit_drawn": "The audit of task {task} covers {segments}.",
    "share_taken": "Took a share of the audit of task {task}: {segments}.",
    "recheck": "Rechecking {segments} of task {task}.",
    "task_skipped": "Not checking task {task}: {reason}",
    "spilled": "Freed the memory of task {task}, because {reason}.",
    "not_served": "Cannot download {url}: {reason}",
    "state_rejected": "Proved that the solver of task {task} stored a false checkpoint for segment {segment}: {reason}",
    "segment_replayed": "Replayed segment {segment} of task {task}. The result {same} the solver's.",
    "verdict": "The verdict on task {task} is {verdict}, with errors in {failed}.",
    "finding": (
        "Found {confirmed} in task {task}, after replaying {segments}.",
        "Found {confirmed} in the noise profile of task {task} by the verifier {verifier}.",
        "Found {confirmed} in the verifiers' reports on task {task}.",
    ),
    "witness_opened": "Published the witness {witness} of the audit of task {task}.",
    "witness_exposed": "Showed that the published witness of task {task} was {forced}.",
    "witness_committed": "Placed a bet on the witness of the verifier {verifier} for task {task}.",
    "witness_revealed": "Revealed the bet on task {task}. It {agrees} the witness of the verifier {verifier}.",
    "challenge_committed": (
        "Committed to a challenge of segment {segment} of task {task}.",
        "Committed to a challenge of task {task}.",
    ),
    "dispute_opened": (
        "Opened a dispute about segment {segment} of task {task}.",
        "Opened a dispute about the noise profile of task {task} by the verifier {verifier}.",
    ),
    "move": "Made move {number} in dispute {dispute} ({bytes}).",
    "pass_contested": "Contested the verifier {verifier}, which passed segment {segment} of task {task}.",
    "pass_not_contested": "Cannot contest the verifier {verifier}, which passed segment {segment} of task {task}: "
    "{reason}",
    # Tolerant mode
    "profile_accepted": "Accepted the job of measuring the rounding noise of task {task}.",
    "task_measured": "Rounding noise moves task {task} by {distance}, and the threshold is {threshold}.",
    "task_profiled": "Task {task} is {fit} for tolerant mode.",
    "compared_with_exact": "At step {step}, the distance from exact training is {distance}, and may be {most}.",
    "training_exactly": "Training task {task} with the exact kernels: {reason}",
    "magnitudes": "The segments of task {task} moved the weights by {moved}.",
    "magnitude_misstated": "The solver of task {task} says that segment {segment} moved the weights by {said}, "
    "but it was {found}.",
    "surveyed": "Checked how far the weights of task {task} moved, from segment {first} on. "
    "Segments checked: {segments}.",
    "segment_measured": "Segment {segment} of task {task} is {passed} the tolerance: its distance is {distance}, "
    "and the threshold {threshold}.",
    "reported": "Reported the measurements of segment {segment} of task {task}.",
    "accused": "Checked the report with which the verifier {verifier} rejects segment {segment} of task {task}. "
    "Result: {found}.",
}
"""Event -> its sentence, with the event's fields. Of several sentences, the first whose fields it has is used."""


def describe(event: str, fields: Mapping[str, object], shown: Mapping[str, str]) -> str:
    """Return the text of an event. ``shown`` has its ``fields`` as short strings."""
    texts = {key: _in_words(key, value) or shown[key] for key, value in fields.items()}
    with suppress(KeyError):  # a program may log an event of the same name with other fields
        sentences = _end_sentence(fields) if event == "task_over" else SENTENCES[event]
        for sentence in [sentences] if isinstance(sentences, str) else sentences:
            with suppress(KeyError):
                return sentence.format_map(texts)
    return "  ".join(f"{key}={value}" for key, value in texts.items())


def _in_words(key: str, value: object) -> str | None:
    """Return how a sentence shows a field, or None if its short string will do."""
    if key == "max_stake":
        return f"at most {format_amount(value)}" if isinstance(value, int) else "any amount"
    if key in AMOUNTS or key in SIZES:
        return _quantity(key, value)
    if key in YES_OR_NO:
        yes, no = YES_OR_NO[key]
        return yes if value else no
    if key == "gflops" and isinstance(value, float):
        return f"{value:.3g}" if value < 1 else f"{value:,.2f}".rstrip("0").rstrip(".")
    if isinstance(value, list):
        listed = ", ".join(map(str, value))
        if key not in ("segments", "failed"):
            return listed
        return {0: "no segment", 1: f"segment {listed}"}.get(len(value), f"segments {listed}")
    return None


def _quantity(key: str, value: object) -> str:
    if not isinstance(value, int):
        return "unlimited" if value is None else str(value)
    if key in BALANCES:
        return format_amount(value)
    if key in AMOUNTS:
        return show_amount(value)
    if key == "bytes" and value < 2**20:
        return f"{value:,} bytes"
    if key in ("freed", "bytes") and value < 2**30:
        return f"{value / 2**20:,.1f} MiB"
    return f"{value / 2**30:.4g} GiB"


def _end_sentence(fields: Mapping[str, object]) -> str:
    if fields.get("reason") == FELL_SILENT:
        return "Lost task {task}, because the chain had not heard from this worker for too long; fined {slashed}."
    if "missed" in fields:
        return "Missed the deadline to {missed} task {task}; fined {slashed}."
    if fields["slashed"]:
        outcome = "earned {earned} and was slashed {slashed}" if fields["earned"] else "was slashed {slashed}"
    else:
        outcome = "earned {earned}" if fields["earned"] else "no pay and no fine"
    if fields["status"] in OVER:
        return f"Task {{task}} is {{status}}; {outcome}."
    return f"Task {{task}} goes on, but this worker's part has ended; {outcome}."
