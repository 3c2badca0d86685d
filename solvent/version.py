"""The version of this release, which the package's metadata, `solvent.__version__`, the command and nodes report."""

VERSION = "0.8.0"
