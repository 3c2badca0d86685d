"""Pictures of losses."""

from __future__ import annotations

import math
import xml.etree.ElementTree as ET

from solvent.cli.task.curves import draw_curves


def test_curves_are_drawn_with_their_labels_and_without_non_finite_points() -> None:
    curves = {
        "lr=<0.1>": [(1, 2.0), (50, math.nan), (100, 0.5)],
        "lr=1": [(1, 2.0), (100, 0.5)],
        "lost": [(1, math.inf)],
    }
    root = ET.fromstring(draw_curves(curves, "steps", "loss"))
    lines = [one for one in root if one.tag.endswith("polyline")]
    assert [len(line.attrib["points"].split()) for line in lines] == [2, 2]
    labels = {one.text: float(one.attrib["y"]) for one in root if one.text in curves}
    assert labels.keys() == {"lr=<0.1>", "lr=1"}
    assert abs(labels["lr=<0.1>"] - labels["lr=1"]) >= 14, "no label covers another"


def test_a_plot_without_losses_still_has_a_frame() -> None:
    assert "<svg" in draw_curves({"a": []}, "steps", "loss")
