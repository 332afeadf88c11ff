"""Resource usage: the CPU, memory, network and disk that nodes and tasks use."""
