"""Keeps the data of anonymous volumes in a volume for each slot."""
