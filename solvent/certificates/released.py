"""Names of 0.4.0's certificates that Solvent no longer uses. `solvent.moved` serves them from their old modules."""

MAX_HEADER_BYTES = 100_000_000
"""The safetensors format's limit on a header. A certificate's files have a lower one."""

CARD = """\
---
tags:
- solvent
---

# Model of Solvent task {short}

`{weights}` was trained on a Solvent network. `certificate.json` holds the proofs. To check them offline, run:

    solvent verify . --genesis GENESIS_HASH

Get the network's genesis hash from a source that you trust, not from this folder. The folder claims
`{genesis}`.
Rely on that command's output: the text below is not part of the proof.
{sections}
## Not checked

The certificate does not cover the model's accuracy or safety, or the origin and licence of its data. With the task file
and the data, `solvent verify --task FILE` recomputes the held-out score, and `--replay all` repeats the training.
"""
"""The template of that release's model card."""
