"""Judges whether services work; pure.

`condition` gives each service its condition, which all other parts only show. `verdicts` says how a
deployment, or any other wait for services, ends. Both build on `progress`.
"""
