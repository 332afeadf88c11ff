"""Carries out the leader's steps on the volumes of one node."""
