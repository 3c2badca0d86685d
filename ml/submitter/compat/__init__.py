"""What keeps the interfaces and tasks of earlier releases working."""
