"""``stack migrate --to-compose``: returns stacks to plain Docker Compose on one server.

The project is made from what the cluster runs, so the stack need not have come from Compose.

`command` runs on the user's machine. It reads the `facts`, makes a `plan` of each stack, and prints
its `report` and the `obstacles`. A process on the server then makes the `switch`, and after a
failure the `fallback` lets the cluster serve again. A Caddy in the project takes its `domains`.
"""
