"""The checks that a library's loop, as it really runs, does the training that the task does.

To compare the loss, the guard runs your step on placeholder tensors in every update. If trainer, model and data are the
libraries' own, it may check only a part's first and last update, and after your callbacks.

A callback's change between tasks is found only after paying if it:

- shows only in a later batch of a stream or sampler;
- affects a few rows of a file or an installed package's object, except a ``DataFrame`` in a dataset under 64 MiB;
- sets an installed package's variable that only a later step reads;
- adds a wrapper that acts only in a later step, or fails unless another hook runs first;
- adds a wrapper that acts, in the first task, on a tensor that the step keeps;
- moves an evaluation into the middle of a tolerant task.
"""
