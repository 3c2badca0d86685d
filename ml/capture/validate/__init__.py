"""Checks before anything is paid: the model, the samples, and a comparison of the program with PyTorch.

The comparison bounds its own cost:

- To find Python counters that change a later step, Solvent simulates up to 256 steps, for about a second. It also tries
  up to 16 steps at which a counter's comparison flips, within 200,000 steps. In an installed package's helper, such a
  counter gives a warning instead of a refusal, and no agreement is claimed.
- Unless updates are quick, their number follows the training's length (`budget`), and each starts from PyTorch's
  weights. A large model is compared for only one or two. A bias whose gradient is only rounding noise may differ.
- A recorded loop is not run if it is too large, needs converted data, or may differ in its first update. Solvent then
  compares single stored batches.
- If a stored batch would keep over 512 MiB of activations, it tries fewer or shorter rows.
- The comparison may keep activations in a quarter of the available memory. With ``SOLVENT_KEEP_ACTIVATIONS=0``, it
  recomputes them or uses ``TMPDIR``. Large copies of the state go there too, unless it is nearly full.
"""
