"""A run without the costly variants still has a test of each mechanism."""

import re

from tests.architecture.covering_tests import TESTS as TESTS_OF_THE_API
from tools.checks.quick_tests import QUICK_TESTS
from tools.lab.host import ROOT

SOURCE = "\n".join(path.read_text() for path in ROOT.glob("tests/**/test_*.py"))
MARK = r"mark\.variant\(\s*of=\"(\w+)[^\"]*\",?\s*\)"
DEFINITION = r"def (test_\w+)\("

# The mark of a single case stands inside another decorator, and has no @ of its own.
WHOLE_VARIANTS = {
    name for _, name in re.findall(rf"@pytest\.{MARK}.*?{DEFINITION}", SOURCE, re.DOTALL)
}


def test_each_variant_names_a_test_that_stays() -> None:
    covering = re.findall(MARK, SOURCE)
    assert len(covering) == len(re.findall(r"mark\.variant\b", SOURCE)), 'write of="test_name"'
    assert set(covering) - set(re.findall(DEFINITION, SOURCE)) == set()
    assert set(covering) & WHOLE_VARIANTS == set()


def test_no_variant_is_in_the_quick_selection_or_stands_for_a_part_of_the_api() -> None:
    needed = {test.rpartition("::")[2] for test in (*QUICK_TESTS, *TESTS_OF_THE_API)}
    assert WHOLE_VARIANTS
    assert WHOLE_VARIANTS & needed == set()


def test_the_checks_that_nothing_can_stand_in_for_are_no_variants() -> None:
    irreplaceable = {
        "test_the_history_of_a_fault_schedule_is_linearizable",
        "test_the_site_returns_with_its_data_when_the_old_server_dies",
        "test_docker_pys_own_tests_pass",
        "test_the_same_code_runs_as_with_docker_compose",
        "test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on",
    }
    assert irreplaceable <= set(re.findall(DEFINITION, SOURCE)) - WHOLE_VARIANTS
