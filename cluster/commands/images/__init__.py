"""Decides which pushed images a stack runs, and which it may use."""
