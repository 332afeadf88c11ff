#: also over.yml
services:
  a:
    image: x
    post_start: [{command: a}, {command: a}, {command: b}]
    pre_start: [{command: a}]
    build: {context: ., cache_from: [a, a], platforms: [linux/amd64]}
    deploy: {placement: {constraints: [a==b, a==b], preferences: [{spread: a}]}}
