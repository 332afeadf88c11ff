"""The commands that list, stop, roll back and remove deployed stacks."""
