services:
  b: {extends: {file: a.yml, service: c}}
