"""A pytest plugin that empties the list of features: `pytest -p tests.support.no_features`."""

from cluster.daemon import feature_list

feature_list.FEATURES = ()
