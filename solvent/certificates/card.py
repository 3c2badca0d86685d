"""The model card: a ``README.md`` that says in plain words what was and was not checked."""

from __future__ import annotations

from solvent.certificates.evidence import show_hash
from solvent.certificates.findings import Findings
from solvent.certificates.records import Certified
from solvent.model_format import MODEL_FILE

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


def render_card(certified: Certified, findings: Findings, weights_file: str = MODEL_FILE) -> bytes:
    """Return the model card. It holds nothing that the chain or the model file does not show."""
    parts = {"Warnings": findings.warnings, "Established": findings.established, "Assumed": findings.assumed}
    sections = "".join(
        f"\n## {title}\n\n" + "".join(f"- {line}\n" for line in lines) for title, lines in parts.items() if lines
    )
    short, genesis = show_hash(certified.last.id[:4]), show_hash(certified.chain.genesis)
    return CARD.format(short=short, genesis=genesis, sections=sections, weights=weights_file).encode()
