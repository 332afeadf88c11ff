"""The only tests that `scripts/test` runs a second time when they have failed.

Each entry has a test's name as pytest prints it, and the reason why it can fail although nothing is
wrong with a change. Look for the cause first, and remove the entry together with the cause.
"""

_KIOSK = "tests/e2e/migrate/test_migrate.py::TestKiosk"
_LATE_KILL = "it kills a command when that prints a phase, so the moment differs from run to run"

UNSTABLE: dict[str, str] = {
    f"{_KIOSK}::test_a_second_run_finishes_when_the_laptops_command_is_killed": _LATE_KILL,
    f"{_KIOSK}::test_after_a_kill_a_second_run_ends_with_one_side_serving": _LATE_KILL,
}
