"""The profile of `solvent bench finetune` names functions that exist, and counts every second once."""

import inspect
import pkgutil
import signal
from types import SimpleNamespace

import pytest

from solvent.bench.training import submitter_profile
from solvent.bench.training.submitter_profile import (
    ACTIVITIES,
    HOOKS,
    PROGRAM_UPDATES,
    PYTORCH_UPDATES,
    REST,
    SCRIPT,
    TRACING,
    TRIALS,
)
from solvent.ml.capture.validate import offloading


@pytest.mark.parametrize("name", ACTIVITIES)
def test_an_activity_names_its_function_as_a_stack_frame_does(name):
    function = inspect.unwrap(pkgutil.resolve_name(name))
    assert f"{function.__globals__['__name__']}:{function.__code__.co_qualname}" == name


def test_time_counts_for_the_innermost_activity(monkeypatch):
    spent = []
    clocks = SimpleNamespace(thread_time=lambda: sum(spent), process_time=lambda: sum(spent))
    monkeypatch.setattr(submitter_profile, "time", clocks)
    monkeypatch.setattr(submitter_profile, "INTERVAL", 0)  # only the test sends signals

    def work(seconds):
        spent.append(seconds)
        signal.raise_signal(signal.SIGPROF)

    def trial():
        work(1)

    def trace():
        trial()
        work(2)

    monkeypatch.setitem(ACTIVITIES, f"{__name__}:{trial.__qualname__}", TRIALS)
    monkeypatch.setitem(ACTIVITIES, f"{__name__}:{trace.__qualname__}", TRACING)
    with submitter_profile.profiling() as profile:
        trace()
        work(4)
        spent.append(8)  # after the last sample
    whole = submitter_profile.add_script(profile, process_seconds=31)
    counted = {activity: seconds for activity, seconds in whole.items() if seconds}
    assert counted == {TRIALS: 1, TRACING: 2, REST: 12, SCRIPT: 16}


@pytest.mark.parametrize(
    ("innermost", "outer", "activity"),
    [
        ("torch.fx", "solvent.ml.capture.trace.tracer:_trace", TRACING),
        ("solvent.ml.capture.user_step.wrappers", "solvent.ml.capture.trace.tracer:_trace", HOOKS),
        (offloading.__name__, "solvent.ml.capture.validate.reference_loop:_run_loop", PYTORCH_UPDATES),
        ("solvent.ml.exact.kernels", "solvent.ml.exact.executor:Executor.advance", PROGRAM_UPDATES),
    ],
)
def test_solvents_hooks_are_no_part_of_the_floor(innermost, outer, activity):
    def build_frame(module, function, caller):
        code = SimpleNamespace(co_qualname=function, co_name=function)
        return SimpleNamespace(f_globals={"__name__": module}, f_code=code, f_back=caller)

    frame = build_frame(innermost, "call", build_frame(*outer.split(":"), None))
    assert submitter_profile._find_activity(frame) == activity


def test_a_kernel_that_a_hook_calls_is_not_the_hooks_time():
    source = """
def __torch_function__(func, args):
    func(args[0])
    return func(*args)
"""
    hooks = {"__name__": "solvent.hooks"}
    exec(source, hooks)
    samples = []
    earlier = signal.signal(signal.SIGPROF, lambda _, frame: samples.append(submitter_profile._is_in_hook(frame)))
    try:
        hooks["__torch_function__"](signal.raise_signal, [signal.SIGPROF])
    finally:
        signal.signal(signal.SIGPROF, earlier)
    assert samples == [True, False]
