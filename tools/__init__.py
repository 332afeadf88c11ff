"""What developers run beside the tests: the lab, the check runner and the soak tests."""
