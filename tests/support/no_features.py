"""A pytest plugin that empties the list of features, and leaves out the tests that need one.

pytest -p tests.support.no_features tests/unit/cluster tests/scenarios tests/simulation
"""

from cluster.daemon import feature_list, node_setup_list

feature_list.FEATURES = ()
node_setup_list.NODE_SETUPS = ()


def pytest_collection_modifyitems(items):
    items[:] = [
        one
        for one in items
        if "/features/" not in one.nodeid and not one.get_closest_marker("with_features")
    ]
