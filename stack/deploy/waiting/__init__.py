"""Follows services until they run or have failed, and finds the reason and the way back."""
