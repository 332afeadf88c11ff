"""``stack migrate``: takes over a project that Docker Compose runs on a server.

`stack.cli.migrate` has the command. The user's machine reads the server (`survey`), makes a `plan`
and lists the `obstacles`. A process on the server then makes the `switch`, or takes the `way_back`.
"""
