"""The ``solvent`` command line, with one module or package per subcommand."""
