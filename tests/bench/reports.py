"""The check that every benchmark's report must pass."""

from __future__ import annotations

import json

from solvent.bench.report import Report


def require_document(report: Report, name: str) -> dict[str, object]:
    """The report as programs read it; it must survive JSON, and every table row must have its columns."""
    document = json.loads(json.dumps(report.to_document()))
    assert document["name"] == name
    assert document["machine"]["cores"] >= 1
    for table in report.tables:
        assert table.rows
        assert {len(row) for row in table.rows} == {len(table.columns)}
    figures = document["figures"]
    assert isinstance(figures, dict)
    return figures
