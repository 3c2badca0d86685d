"""The checks that a library's loop, as it really runs, does the training that the task does.

To compare the loss, the guard runs the step on placeholder tensors. If the step runs code of yours, it does so for
every batch. A library's own step it runs in a part's first and last update. In between, after your callback, dataset,
collator or sampler has run, it compares a snapshot of the trainer and the model (`loss_inputs`). It runs the step if
that differs or is incomplete, or if it has not done so for 50 batches. So a change that the snapshot lacks, such as
that of a library's global registry, is found by the end of its part if it lasts, and may be missed if it is undone.

A callback's change between tasks is found only after paying if it:

- shows only in a later batch of a stream or sampler;
- affects a few rows of a file or an installed package's object, except a ``DataFrame`` in a dataset under 64 MiB;
- sets an installed package's variable that only a later step reads;
- adds a wrapper that acts only in a later step, or fails unless another hook runs first;
- adds a wrapper that acts, in the first task, on a tensor that the step keeps;
- moves an evaluation into the middle of a tolerant task.
"""
