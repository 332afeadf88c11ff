"""Reads a stack from the cluster, and plans the steps that lead to the wanted one."""
