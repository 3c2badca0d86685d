"""Stage 6 of the compiler: collect what the user should know before paying."""

from __future__ import annotations

from solvent.ml.capture.batches.fixed_shape import describe_batches
from solvent.ml.capture.passes.int8 import describe_saving
from solvent.ml.capture.stages.compilation import Compilation
from solvent.ml.capture.validate.checkpointing import describe_checkpointing
from solvent.ml.capture.validate.guesses import list_guesses
from solvent.ml.capture.validate.known_differences import describe_difference, describe_replaced_step
from solvent.ml.capture.validate.model_checks import find_suspicious_settings, list_field_doubts
from solvent.ml.capture.validate.summary import describe_columns, describe_updates
from solvent.ml.training.differences import Difference, Kind


def describe_task(compilation: Compilation) -> None:
    """Collect the notes, known differences and guesses. Some run the step, so the objects must still be traceable."""
    config = compilation.config
    training = compilation.training
    batches_note = compilation.batches_note
    if compilation.can_skip_padding and compilation.compared.is_unpadded:
        _, batches_note = describe_batches(config.arrangement, config.train, skips_padding=True)
    compilation.summary = _summarize(compilation)
    step_differences = _list_step_differences(compilation)
    # int8 may have replaced no matmul.
    uses_int8 = any(own.int8 not in (None, own.captured.train) for own in compilation.by_shape)
    compilation.difference = " ".join(filter(None, [describe_difference(config, uses_int8), *step_differences]))
    guesses = list(list_guesses(config, training))
    compilation.assumption = " and ".join(guess.assumption for guess in guesses)
    recording = config.arrangement.recording if config.arrangement else None
    doubts = [*config.refusals, *list_field_doubts(training, compilation.train)]
    compilation.refusals += [
        *doubts,
        *(Difference(Kind.STEP, text) for text in step_differences),
        *(Difference(Kind.LOOP, guess.note) for guess in guesses if guess.is_refused),
    ]
    compilation.notes = [
        batches_note,
        *(doubt.text for doubt in doubts),
        *find_suspicious_settings(training, compilation.train, recording),
        *(guess.note for guess in guesses),
        compilation.dropped_note,
        describe_saving(compilation.float32, compilation.padded) if config.int8 else "",
        compilation.compared.note,
    ]


def _summarize(compilation: Compilation) -> str:
    if not compilation.step_note:
        return ""
    config = compilation.config
    updates = describe_updates(config) if compilation.shards == 1 else ""  # shards draw their own batches
    # Layers that run locally have replaced the fields that the user gave.
    columns = describe_columns(config.train if compilation.local else compilation.train)
    return " ".join(filter(None, (compilation.step_note, columns, updates)))


def _list_step_differences(compilation: Compilation) -> list[str]:
    """Describe what the user's step does in PyTorch, and not in the task."""
    differences = [describe_replaced_step(compilation.config, compilation.training)]
    if compilation.uses_checkpointing and compilation.has_weights:
        first_batch = compilation.train.take(slice(compilation.batch_size))
        differences.append(describe_checkpointing(compilation.training, first_batch))
    return list(filter(None, differences))
