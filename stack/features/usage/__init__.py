"""``stack top``: the CPU, memory and network usage of nodes and tasks."""
