"""The tests that the tables of the API's coverage name."""

from tests.compat.api_coverage import FIELDS, OPERATIONS, OWN_OPERATIONS
from tests.compat.swarm_parity import PARITY

ALL_OPERATIONS = OPERATIONS | OWN_OPERATIONS
PROMISES = [row for rows in PARITY.values() for row in rows.values()]
TESTS = sorted({row.test for row in (*FIELDS.values(), *PROMISES)} | set(ALL_OPERATIONS.values()))
