"""What keeps the Python names of earlier releases working.

Each old name is a row of ``modules.txt``, ``names.txt`` or ``keywords.txt``, whose first lines explain their rows.
`tables` reads them, and `importer` applies them as modules are imported. `shims` has the code that only old programs
call.
"""
