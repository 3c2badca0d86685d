"""Code that only programs of earlier releases use. The tables serve it under its old names.

A shim may import any package, and no source file imports a shim.
"""
