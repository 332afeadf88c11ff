"""The root command `stack`, and the commands for stacks, services, nodes and the cluster."""
