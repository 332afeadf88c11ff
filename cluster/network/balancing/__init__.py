"""Balances the connections to virtual addresses."""
