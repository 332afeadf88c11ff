"""The lab: several hosts on one machine, each with a real Docker Engine."""
