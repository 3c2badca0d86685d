"""`Sampler`: draws completions on the exact kernels, with the weights of a running training.

It has two programs. The *reader* fills the KV cache of one prompt, a chunk of tokens at a time, and the *decoder* draws
one token for every row. So two traces serve all prompts and lengths.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import torch
from torch import nn

from solvent.ml.capture.evaluation.config import as_evaluated
from solvent.ml.capture.host.frame_stack import with_large_frame_stack
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.exact.backend import Array
from solvent.ml.exact.devices import open_backend
from solvent.ml.exact.executor import Arrays
from solvent.ml.progress import stage
from solvent.ml.rollouts.caches import FreshCache, get_position_axis
from solvent.ml.rollouts.drawing import compute_numbers
from solvent.ml.rollouts.programs import DRAWN, CachedPass, PassShape, trace_pass
from solvent.ml.rollouts.scoring import compute_positions
from solvent.ml.rollouts.settings import CannotSample, Sampling
from solvent.ml.turns import taking_turn

CHUNK = 48
"""The most tokens that the reader takes at once. Fewer waste less on padding, and more read the weights less often."""


class _Passes(NamedTuple):
    reader: CachedPass
    decoder: CachedPass


class Sampler:
    """Completes ``rows`` rows at a time. Mutable: it compiles on first use, and then holds the KV cache.

    The model only gives the code: see `solvent.ml.rollouts.models.validate_model`. ``threads`` changes no token.
    """

    def __init__(self, model: nn.Module, sampling: Sampling, rows: int, threads: int = 1) -> None:
        self._model = model
        self._sampling = sampling
        self._threads = threads
        chunks = -(-sampling.context_width // CHUNK)
        count = -(-sampling.context_width // chunks)
        self._reader_shape = PassShape(1, count, chunks * count)
        self._decoder_shape = PassShape(rows, 1, sampling.context_width + sampling.max_length)
        self._passes: _Passes | None = None

    def sample(self, state: Arrays, prompts: Array, is_prompt: Array, seed: int, steps: range) -> Array:
        """Return completions [rows, max_length] of int32, padded after their end. Raises `CannotSample`.

        :param state: a training's state, whose weights are read where they lie.
        :param prompts: [groups, width], padded on the left. Each is for an equal share of neighbouring rows.
        :param is_prompt: [groups, width], 0 for padding.
        :param seed: the seed of the training's job.
        :param steps: the global steps that will train on equal shares of the rows, and so repeat their draws.
        """
        sampling, rows = self._sampling, self._decoder_shape.rows
        sampling.validate_prompts(prompts.shape, rows)
        if not steps or rows % len(steps):
            raise CannotSample(f"{rows:,} completions cannot be divided equally among {len(steps):,} steps")
        if self._passes is None:
            self._passes = self._compile(state)

        padding = ((0, 0), (sampling.context_width + 1 - prompts.shape[1], 0))
        prompts, is_prompt = (
            np.pad(array, padding).astype(np.int32).repeat(rows // len(array), 0) for array in (prompts, is_prompt)
        )
        numbers = [compute_numbers(seed, step, rows // len(steps), sampling.max_length) for step in steps]
        weights = {name: _view_read_only(array) for name, array in state.items()}
        decoder = self._passes.decoder
        decoder.begin(weights, self._read_prompts(self._passes, weights, prompts[:, :-1], is_prompt[:, :-1]))
        return self._decode(decoder, prompts[:, -1], is_prompt, np.concatenate(numbers))

    @taking_turn()
    @collecting_only_new_objects()
    @with_large_frame_stack
    def _compile(self, state: Arrays) -> _Passes:
        model = self._model
        with as_evaluated(model), torch.no_grad(), stage("tracing the sampler"):
            zero = torch.zeros(1, 1, dtype=torch.int64)
            example = FreshCache(0, zero + 1)
            example.run(model, zero, zero)
            reader = trace_pass(model, state, example.entries, self._reader_shape)
            decoder = trace_pass(model, state, example.entries, self._decoder_shape, self._sampling)
        backend = open_backend(threads=self._threads)
        return _Passes(CachedPass(reader, backend), CachedPass(decoder, backend))

    def _read_prompts(self, passes: _Passes, weights: Arrays, contexts: Array, is_token: Array) -> dict[str, Array]:
        """Return the decoder's first cache. Equal rows are read once."""
        entries = passes.decoder.build_entries()
        distinct, kinds = np.unique(np.stack([contexts, is_token], 1), axis=0, return_inverse=True)
        for kind, (context, own_mask) in enumerate(distinct):
            passes.reader.begin(weights, passes.reader.build_entries())
            self._read_prompt(passes.reader, context, own_mask)
            for name, entry in passes.reader.view_entries().items():
                filled = (slice(None),) * (get_position_axis(name) - 1) + (slice(len(context)),)
                entries[name][kinds.ravel() == kind, *filled] = entry[0, *filled]
        return entries

    def _read_prompt(self, reader: CachedPass, context: Array, is_token: Array) -> None:
        shape = self._reader_shape
        context, is_token = (np.pad(array, (0, shape.width - len(array)))[None] for array in (context, is_token))
        positions = _number_tokens(is_token)
        for start in range(0, shape.width, shape.count):
            chunk = slice(start, start + shape.count)
            if is_token[:, chunk].any():
                reader.advance(start, tokens=context[:, chunk], positions=positions[:, chunk], is_token=is_token)

    def _decode(self, decoder: CachedPass, tokens: Array, is_prompt: Array, numbers: Array) -> Array:
        """Continue from the prompts' last ``tokens``, until all rows have ended."""
        sampling = self._sampling
        is_token = np.pad(is_prompt, ((0, 0), (0, sampling.max_length - 1)), constant_values=1)
        positions = _number_tokens(is_token)
        completions = np.full((len(tokens), sampling.max_length), sampling.pad_token, np.int32)
        is_open = np.ones(len(tokens), bool)
        for index in range(sampling.max_length):
            start = sampling.context_width + index
            batch = {"tokens": tokens[:, None], "positions": positions[:, start, None], "numbers": numbers[:, index]}
            tokens = decoder.advance(start, is_token=is_token, **batch)[DRAWN]
            completions[is_open, index] = tokens[is_open]
            is_open &= ~np.isin(tokens, sampling.end_tokens)
            if not is_open.any():
                break
        return completions


def _number_tokens(is_token: Array) -> Array:
    return compute_positions(torch.from_numpy(is_token)).int().numpy()


def _view_read_only(array: Array) -> Array:
    """Return a view that an executor does not copy."""
    view = array.view()
    view.flags.writeable = False
    return view
