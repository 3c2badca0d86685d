"""What ``task cancel`` says that it costs."""

from click.testing import CliRunner

from solvent.cli.task.main import command


def test_the_help_names_the_compensation_of_an_assigned_solver() -> None:
    output = CliRunner().invoke(command, ["cancel", "--help"]).output
    assert "if a solver is assigned, its compensation" in " ".join(output.split())
