# The manual as a site: scripts/manual builds or serves it.
site_name: Stackyard
site_dir: build/manual
strict: true

theme:
  name: readthedocs
  highlightjs: false  # it would come from another host
  navigation_depth: 2

plugins:
  - search

# The navigation comes from docs/README.md.
hooks:
  - tools/manual_site.py

# The index of the records links to each, and other pages link to the files from outside docs/.
not_in_nav: |
  /decisions/*
  /repository/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
