"""Code that only programs of earlier releases use. The tables serve it under its old names.

A shim may import any package. Nothing imports a shim, so it is loaded only when a program asks for one of its names.
"""
