"""Entry point of ``solvent``. It imports nothing slow, so that Ctrl-C works from the start."""

from __future__ import annotations

from solvent.cli.interrupts import exit_interrupted, interrupted_at_once


def main() -> None:
    """Run the command line."""
    try:
        with interrupted_at_once():
            from solvent.cli.root import run
        run()
    except KeyboardInterrupt:
        exit_interrupted()


if __name__ == "__main__":
    main()
