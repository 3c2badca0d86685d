"""A sampling profile of a script's CPU time in `solvent.train`, by activity.

The `FLOOR` is the time of the script and of the call's checks and transfers, as they are implemented. It is about what
would remain if the `OVERHEAD` took no time, and is no lower bound for another implementation.
"""

from __future__ import annotations

import dis
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from types import FrameType

INTERVAL = 0.02
"""The CPU seconds between two samples."""
SCRIPT = "the script: imports, model, evaluations, checkpoints, exit"
TRACING = "tracing in PyTorch"
PYTORCH_UPDATES = "the compared updates in PyTorch"
PROGRAM_UPDATES = "the compared updates on the exact kernels"
STATES = "copying and comparing their states"
TRIALS = "trial passes: samples, padding, Python state, reloading"
LOOP = "the trainer's loop, recorded and replayed under the guard"
LOADING = "loading the results, and the digests of the weights"
TRANSFERS = "transfers and Merkle hashing"
HOOKS = "Solvent's hooks within the script, tracing, updates and trials"
REST = "all else: imports, compiler passes, pricing, polling"
FLOOR = (SCRIPT, TRACING, PYTORCH_UPDATES, PROGRAM_UPDATES, STATES, TRIALS, TRANSFERS, LOADING)
OVERHEAD = (HOOKS, LOOP, REST)
IN_LIBRARIES = (SCRIPT, TRACING, PYTORCH_UPDATES, TRIALS)
"""The activities whose samples count as `HOOKS` if they are in a function of Solvent's."""
MODE_METHODS = ("__torch_function__", "__torch_dispatch__")
"""The hooks that pass a call on to PyTorch."""
OFFLOADING_MODULE = "solvent.ml.capture.validate.offloading"
"""Its hooks are the first Python code after most kernels of a compared update, so they get those kernels' samples."""

ACTIVITIES = {
    "transformers.trainer:Trainer.evaluate": SCRIPT,
    "transformers.trainer:Trainer._save_checkpoint": SCRIPT,
    "solvent.ml.capture.trace.tracer:_trace": TRACING,
    "solvent.ml.capture.validate.reference_loop:_run_loop": PYTORCH_UPDATES,
    "solvent.ml.exact.executor:Executor.advance": PROGRAM_UPDATES,
    "solvent.ml.capture.validate.kept_states:keep_state": STATES,
    "solvent.ml.capture.validate.comparison:Reference.measure": STATES,
    "solvent.ml.capture.validate.samples:check_samples": TRIALS,
    "solvent.ml.capture.validate.comparison:validate_static_on_trial": TRIALS,
    "solvent.ml.capture.validate.comparison:validate_static": TRIALS,
    "solvent.ml.capture.batches.probe:Probe.measure": TRIALS,
    "solvent.ml.capture.model_folder.reloading:check_reloading": TRIALS,
    "solvent.ml.capture.frontends.trainers.loop:LibraryLoop._record": LOOP,
    "solvent.ml.capture.frontends.trainers.guards.guard:Guard.validate_traced": LOOP,
    "solvent.ml.capture.frontends.trainers.loop:LibraryLoop.replay": LOOP,
    "solvent.connection.blobs:_transfer": TRANSFERS,
    "solvent.connection.blobs:read_blob_from_disk": TRANSFERS,
    "solvent.runtime.commitments:chunk_leaves": TRANSFERS,
    "solvent.ml.submitter.train_call.call:PaidCall.load": LOADING,
    "solvent.ml.submitter.train_call.call:PaidCall.load_checkpoint": LOADING,
    "solvent.ml.backend.objects.digests:_digest_tensors": LOADING,
    # Solvent's bookkeeping within the functions above.
    "solvent.ml.exact.executor:Executor.__init__": REST,
    "solvent.ml.submitter.train_call.trainers.paid_parts:PaidParts.advance": REST,
    "solvent.ml.submitter.train_call.trainers.paid_parts:PaidParts.read_losses": REST,
    "solvent.ml.submitter.train_call.trainers.paid_parts:PaidParts.load": REST,
}
"""Function -> activity. A sample counts for the innermost of these functions on its stack, or else for `REST`."""


@contextmanager
def profiling() -> Iterator[dict[str, float]]:
    """Yield the CPU seconds of this block by activity, which are complete after it. Other threads count as `REST`."""
    seconds = dict.fromkeys((*FLOOR, *OVERHEAD), 0.0)
    began = time.process_time()
    sampled_until = time.thread_time()

    def take_sample(_: int, frame: FrameType | None) -> None:
        nonlocal sampled_until
        # Python delivers a signal only after a kernel has returned, so a sample may stand for many intervals.
        elapsed = time.thread_time() - sampled_until
        sampled_until += elapsed
        seconds[_find_activity(frame)] += elapsed

    earlier_handler = signal.signal(signal.SIGPROF, take_sample)
    signal.siginterrupt(signal.SIGPROF, False)
    signal.setitimer(signal.ITIMER_PROF, INTERVAL, INTERVAL)
    try:
        yield seconds
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, earlier_handler)
        unsampled = time.process_time() - began - sum(seconds.values())
        seconds[REST] += unsampled


def add_script(profile: Mapping[str, float], process_seconds: float) -> dict[str, float]:
    """Return the profile of a whole process: its time outside of the profiled block is the script's."""
    outside = process_seconds - sum(profile.values())
    return {**profile, SCRIPT: profile[SCRIPT] + outside}


def _find_activity(frame: FrameType | None) -> str:
    activity = _find_enclosing_activity(frame)
    return HOOKS if activity in IN_LIBRARIES and frame is not None and _is_in_hook(frame) else activity


def _is_in_hook(frame: FrameType) -> bool:
    module = str(frame.f_globals.get("__name__"))
    if not module.startswith("solvent.") or module == OFFLOADING_MODULE:
        return False
    if frame.f_code.co_name not in MODE_METHODS:
        return True
    # A signal that arrives in ``func(*args, **kwargs)`` is handled at that instruction, and the time is the kernel's.
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] != "CALL_FUNCTION_EX"


def _find_enclosing_activity(frame: FrameType | None) -> str:
    while frame is not None:
        function = f"{frame.f_globals.get('__name__')}:{frame.f_code.co_qualname}"
        if function in ACTIVITIES:
            return ACTIVITIES[function]
        frame = frame.f_back
    return REST
