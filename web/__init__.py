"""The verification page: `solvent verify` in a browser. It is not part of the installed package."""
