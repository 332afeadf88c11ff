"""Fills, backs up and rolls back the data of a stack."""
