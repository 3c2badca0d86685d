"""The plot of ``solvent bench privacy``: samples, and below them an attacker's reconstructions."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from solvent.bench.plot_style import open_figure, save_figure, style
from solvent.bench.privacy.attacks import Guesses

SHOWN = 8
"""The number of samples in a row."""
GAP = 0.08
"""The space between two samples, as a fraction of one's width."""


def draw(read: Guesses, path: Path) -> None:
    """Save the plot, with a row for each privacy option and number of known samples."""
    names = ["yours", *(f"{choice}, {known} known" for choice, known in read.guesses)]
    rows = [read.samples[:SHOWN], *(guess[:SHOWN] for guess in read.guesses.values())]
    low, high = np.quantile(rows[0], (0.02, 0.98))
    figure, ((panel,),) = open_figure(1, 1, 6.6, 0.48 * len(rows))
    figure.get_layout_engine().set(w_pad=0.45)  # the viewer's font may be wider
    with style():
        for row, samples in enumerate(rows):
            for column, sample in enumerate(samples):
                extent = (column, column + 1 - GAP, row + 1 - GAP, row)
                image = sample.reshape(read.kind.shape)
                panel.imshow(image, "gray", vmin=low, vmax=high, extent=extent, interpolation="nearest")
        panel.set(xlim=(0, SHOWN), ylim=(len(rows), 0), xticks=[], aspect="equal")
        panel.set_yticks(np.arange(len(names)) + 0.5, names)
        panel.tick_params(length=0)
        for spine in panel.spines.values():
            spine.set_visible(False)
    save_figure(figure, path)
