"""What keeps the keywords of earlier releases working. `solvent.moved` does the same for their imports."""
