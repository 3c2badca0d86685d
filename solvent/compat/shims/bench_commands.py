"""The benchmarks without options, each of which was a function of `solvent.cli.bench` up to 0.4.0."""

from solvent.cli.bench import WITHOUT_OPTIONS, command

globals().update({name: command.commands[name] for name in WITHOUT_OPTIONS})
