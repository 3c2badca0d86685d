"""JSON Lines files as people save them give the right table, or a message with the cause and the line."""

import json
import random
from types import SimpleNamespace

import numpy as np
import pytest
from torch import nn

from solvent.ml.capture.evaluation.rows import read_rows
from solvent.ml.samples.json_lines import find_fault
from solvent.ml.samples.paths import load_path
from solvent.ml.samples.sources import load_data
from solvent.ml.samples.tables import read_table
from solvent.ml.training.datasets.data import DataMalformed

ROWS = [{"a": row / 4, "b": row % 3, "price": 100.5 + row} for row in range(12)]
LINES = [json.dumps(row) for row in ROWS]


def read(folder, text, encoding="utf-8"):
    (folder / "t.jsonl").write_bytes(text.encode(encoding))
    return load_data(("t.jsonl", "t.jsonl"), folder, None)[0]


def quoting(*names):
    return "\n".join(json.dumps(row | {name: str(row[name]) for name in names}) for row in ROWS)


def with_line(number, text):
    return "\n".join([*LINES[: number - 1], text, *LINES[number - 1 :]])


FAULTS = {
    "one array": (json.dumps(ROWS), r"line 1 of \S+ starts a JSON array"),
    "an indented array": ("\n" + json.dumps(ROWS, indent=2), r"line 2 of \S+ starts a JSON array"),
    "a comment": (with_line(3, "# more rows"), r"line 3 of \S+ is a comment"),
    "a JavaScript comment": (with_line(1, "// exported"), r"line 1 of \S+ is a comment"),
    "a comment after a row": (with_line(4, LINES[0] + " // odd"), r"line 4 of \S+ has a comment at column 36"),
    "a code fence": ("\n".join(["```json", *LINES, "```"]), r"line 1 of \S+ is a Markdown code fence"),
    "a closing fence": ("\n".join([*LINES, "```"]), r"line 13 of \S+ is a Markdown code fence"),
    "commas between rows": (",\n".join(LINES), r"line 1 of \S+ ends with a comma"),
    "a cut row": ("\n".join(LINES)[:-1], r"line 12 of \S+ ends in the middle of an object"),
    "Python's repr": (with_line(2, repr(ROWS[0])), r"line 2 of \S+ is not valid JSON at column 2"),
    "a bare number": (with_line(2, "7"), r"line 2 of \S+ is not an object"),
    "one number in quotes": (
        with_line(5, '{"a": "1.5", "b": 1, "price": 3}'),
        r"""line 5 of \S+ has text in 'a' \("1.5"\), but line 1 has a number .* without quotes""",
    ),
    "all numbers in quotes": (quoting("a", "b", "price"), "'a' has its numbers in quotes"),
    "the target in quotes": (quoting("price"), "the target 'price' has its numbers in quotes"),
    "lists in quotes": ('{"x": ["1", "2"], "y": 1}\n' * 3, "'x' has its numbers in quotes"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_malformed_file_is_refused_with_its_cause(fault, tmp_path):
    text, message = FAULTS[fault]
    with pytest.raises(DataMalformed, match=message):
        read(tmp_path, text)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-32"])
def test_a_byte_order_mark_names_the_encoding(encoding, tmp_path):
    assert read(tmp_path, "\n".join(LINES), encoding).root == read(tmp_path, "\n".join(LINES)).root


@pytest.mark.parametrize(
    ("encoding", "message"), [("cp1252", "line 2 of .* is not UTF-8"), ("utf-16-be", "without a byte order mark")]
)
def test_another_encoding_is_refused_with_its_cause(encoding, message, tmp_path):
    town = "Köln" if encoding == "cp1252" else "Bonn"
    with pytest.raises(DataMalformed, match=message):
        read(tmp_path, f'{{"x": 1, "y": "Genf"}}\n{{"x": 2, "y": "{town}"}}\n', encoding)


def test_a_byte_order_mark_windows_line_ends_and_blank_lines_change_nothing(tmp_path):
    features = read(tmp_path, "\r\n\r\n".join(LINES), "utf-8-sig").fields["features"]
    assert np.array_equal(features, [[row["a"], row["b"]] for row in ROWS])


def test_an_ignored_column_of_quoted_numbers_is_pointed_out(tmp_path):
    data = read(tmp_path, quoting("a"))
    assert data.fields["features"].shape == (12, 1)
    assert "'a' has its numbers in quotes" in data.note


def test_integer_labels_in_quotes_stay_classes(tmp_path):
    text = "\n".join(json.dumps({"a": row / 2, "label": str(row)}) for row in range(12))
    assert sorted(read(tmp_path, text).fields["label"]) == list(range(12))


def test_damaged_files_are_described_and_never_crash_the_search(tmp_path):
    rng = random.Random(0)
    path = tmp_path / "t.jsonl"
    intact = "\n".join(LINES).encode()
    faults = 0
    for _ in range(300):
        damaged = bytearray(intact)
        at = rng.randrange(len(damaged))
        damaged[at : at + 1] = rng.choice([rng.randbytes(3), b"[" * 5000, b"9" * 5000, b'"', b"\x1b", b""])
        path.write_bytes(damaged)
        if fault := find_fault(path):
            assert fault.isprintable()
            faults += 1
    assert faults > 150


def write_rows(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def test_dates_stay_the_text_that_the_file_has(tmp_path):
    days = ["2024-01-10", "2024-01-11T08:00:00Z"]
    rows = [{"x": 1, "day": day, "event": {"at": day, "n": 2}, "seen": [day], "none": None, "label": 0} for day in days]
    columns = read_table(write_rows(tmp_path / "t.jsonl", rows))
    assert list(columns) == ["x", "day", "event.at", "event.n", "seen", "none", "label"]
    assert columns["day"].tolist() == columns["event.at"].tolist() == days
    assert load_data(("t.jsonl", "t.jsonl"), tmp_path, None)[0].fields["features"].tolist() == [[1, 2]] * 2


def test_a_line_may_be_longer_than_a_block_of_pyarrow(tmp_path):
    rows = [{"text": text, "x": x} for x, text in enumerate(["short", "word " * 600_000, "last"])]
    columns = read_table(write_rows(tmp_path / "t.jsonl", rows))
    assert columns["text"].tolist() == [row["text"] for row in rows]


def test_ndjson_is_read_but_adds_no_rows_to_a_folder_of_other_tables(tmp_path):
    write_rows(tmp_path / "t.ndjson", ROWS)
    for source in ("t.ndjson", "."):
        assert load_path(source, tmp_path, holds_out=False)[0].fields["price"].tolist() == [r["price"] for r in ROWS]
    write_rows(tmp_path / "other.jsonl", ROWS[:3])
    assert len(load_path(".", tmp_path, holds_out=False)[0]) == 3


@pytest.mark.parametrize("source", ["test.jsonl", "."])
def test_an_evaluation_pads_tokens_of_different_lengths_and_a_training_refuses_them(source, tmp_path):
    rows = [{"input_ids": [5] * n, "attention_mask": [1] * n, "labels": [7] * n, "text": "a"} for n in (2, 3, 1)]
    write_rows(tmp_path / "train.jsonl", rows[::-1] * 2)
    write_rows(tmp_path / "test.jsonl", rows)
    model = nn.Identity()
    model.config = SimpleNamespace(pad_token_id=9)

    padded = read_rows(source, model, tmp_path)
    assert {name: array[0].tolist() for name, array in padded.data.fields.items()} == {
        "input_ids": [5, 5, 9],
        "attention_mask": [1, 1, 0],
        "labels": [7, 7, -100],
    }
    for number, row in enumerate(rows):
        assert {name: array[0].tolist() for name, array in padded.take_unpadded(number).items()} | {"text": "a"} == row
    with pytest.raises(DataMalformed, match="pad all rows to one length"):
        load_path(source, tmp_path)
