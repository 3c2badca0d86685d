"""Reading a Jupyter notebook for ``solvent verify --task``. `test_scripts.py` verifies folders with one."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from solvent.connection.interception import StandIn
from solvent.ml.certificates.scripts.notebooks import Notebook
from solvent.ml.certificates.scripts.process import run_script
from solvent.text.files import UnreadableFile
from tests.solvent.certificates.scripts import write_notebook

NOTEBOOKS = [
    ["from __future__ import annotations", "class A:\n    def copy(self) -> A: ...\nresult = A.copy.__annotations__"],
    ["import math\nfrom __future__ import annotations\nx: Later = 1\nresult = x"],
    ["result = 'google.colab' in str(get_ipython())"],
    ["from IPython import get_ipython\nget_ipython().run_line_magic('pwd', '')\nresult = get_ipython() is None"],
    ["pwd", "ls -la", "# here\nresult = 1", "\nls .\n"],
    ["time x = 3", "result = x"],
    ["def save(x):\n    global result\n    result = x", "save(4)"],
    ["history = [1]", "history.append(2)", "history", "env = 3", "result = history, env"],
    ["  x = 1\n  if x:\n      x = 2", "\tresult = x"],
    [">>> x = 1\n>>> for i in range(3):\n...     x += i", "In [2]: result = x"],
    ["import asyncio\nawait asyncio.sleep(0)", "async def f():\n    return 5\nresult = await f()"],
    ["import asyncio\nasync def f():\n    return 6\nresult = asyncio.run(f())"],
    ["\n%%time\n  x = 1\n  y = %time x + 1", "for i in range(2):\n    %time y *= 3\nresult = y"],
    ["%%capture --no-stderr out\nx = '%time'", "out.show()\nresult = x"],
    ["result = '''\n%time 1\n!ls\n''', (7\n% 4)", "len?", "%%markdown\nresult = 0", ""],
    ["x = 1;", "display(x)\nimport pickle\nclass A: ...\nresult = type(pickle.loads(pickle.dumps(A()))).__module__"],
]
IN_IPYTHON = """
import json, sys
from IPython.core.interactiveshell import InteractiveShell
shell = InteractiveShell.instance()
results = []
for cells in json.loads(sys.argv[1]):
    shell.reset()
    for cell in cells:
        shell.run_cell(cell).raise_error()
    results.append(repr(shell.user_ns["result"]))
print("\\n" + json.dumps(results))
"""


@pytest.mark.extended
def test_notebooks_compute_what_they_do_in_ipython(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    command = [sys.executable, "-c", IN_IPYTHON, json.dumps(NOTEBOOKS)]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    for cells, expected in zip(NOTEBOOKS, json.loads(printed.splitlines()[-1]), strict=True):
        Notebook.read(write_notebook(tmp_path / "a.ipynb", *cells, "print(repr(result))")).run()
        assert capsys.readouterr().out.splitlines()[-1] == expected, cells


@pytest.mark.parametrize(
    ("cell", "printed", "is_harmless"),
    [
        ("%pip install -q trl\n!pip install a \\\n  b\nprint(1)", "1", True),
        ("if True:\n    !touch it's\nprint(1)", "1", False),
        ("files = !ls\n%cd ..\nprint(1)", "1", False),
        ("print(7\n% 4\n!= 3, '''\n!a''')\nprint?", "False \n!a", True),
        ("%%time\n%time x = 1\ndisplay(x)\nprint(x)", "1", True),
        ("pip install -q trl", "", True),
        ("ls -la", "", True),
        ("rm -rf data", "", False),
        ("cd /content", "", False),
        ("get_ipython().system('echo 1')\nlines = !echo 2\nprint(lines)", "[]", False),
        ("%%bash\nprint(1)", "", False),
        ("\ufeff%matplotlib inline\r\nprint(__name__)\r\n", "__main__", True),
    ],
)
def test_only_the_python_of_a_cell_is_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], cell: str, printed: str, is_harmless: bool
) -> None:
    notebook = Notebook.read(write_notebook(tmp_path / "a.ipynb", cell))
    notebook.run()
    assert capsys.readouterr().out.strip() == printed
    assert (not notebook.describe_variation()) == is_harmless


def test_a_file_from_windows_is_read_and_its_lines_are_named_by_cell(tmp_path: Path) -> None:
    path = write_notebook(tmp_path / "a.ipynb", "x = 1\ny = 2", "", "z = 3\nz +")
    path.write_text(path.read_text(), encoding="utf-8-sig", newline="\r\n")
    with pytest.raises(UnreadableFile, match="line 2 of code cell 3 is not valid Python"):
        Notebook.read(path).run()


def test_cells_that_were_run_again_may_have_made_another_model(tmp_path: Path) -> None:
    path = write_notebook(tmp_path / "a.ipynb", "x = 1", "x += 1")
    document = json.loads(path.read_text())
    document["cells"][-1]["execution_count"] = 3
    path.write_text(json.dumps(document))
    assert "not run once each" in Notebook.read(path).describe_variation()


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('{"cells": [', "not valid JSON"),
        ("", "not valid JSON"),
        ("[]", "no cells"),
        ('{"worksheets": []}', "no cells"),
        ('{"cells": [{"cell_type": "code", "source": [1]}]}', "no cells"),
    ],
)
def test_a_broken_notebook_is_named(tmp_path: Path, text: str, words: str) -> None:
    (tmp_path / "a.ipynb").write_text(text)
    with pytest.raises(UnreadableFile, match=f"a.ipynb .*{words}"):
        Notebook.read(tmp_path / "a.ipynb")


def run(path: Path) -> str:
    return run_script(Notebook.read(path), (), path.parent, StandIn(), None)


@pytest.mark.extended
def test_an_error_names_its_cells_and_the_line_that_was_not_run(tmp_path: Path) -> None:
    cells = "\n\n!wget a \\\n  b\ndef read():\n    return open('absent')", "%%time\n\nx = 1\nread()"
    failure = run(write_notebook(tmp_path / "a.ipynb", *cells))
    assert failure.startswith("it raised an error. The magic or shell command in line 3 of code cell 1 was not run:\n")
    assert "line 4 of code cell 2, in <module>\n    read()" in failure
    assert "line 6 of code cell 1, in read\n    return open('absent')" in failure


def test_only_the_error_that_a_cell_shows_is_passed_over(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = write_notebook(tmp_path / "a.ipynb", "x = 1\n1 / 0\nx = 2", "print(x)\n{}[x]")
    document = json.loads(path.read_text())
    for cell in document["cells"]:
        cell["outputs"] = [{"output_type": "error", "ename": "ZeroDivisionError"}]
    path.write_text(json.dumps(document))
    with pytest.raises(KeyError):
        Notebook.read(path).run()
    assert capsys.readouterr().out == "1\n"


@pytest.mark.extended
def test_a_plot_opens_no_window(tmp_path: Path) -> None:
    choose = "import matplotlib\nmatplotlib.use('TkAgg')\nimport matplotlib.pyplot as plt"
    show = "plt.plot([1])\nplt.show()\nassert plt.gcf().canvas.required_interactive_framework is None\nplt.close()"
    assert run(write_notebook(tmp_path / "a.ipynb", choose, show)) == ""
