services:
  a:
    post_start: [{command: c}, {command: c}, {command: a}]
    pre_start: [{command: a}, {command: b}]
    build: {cache_from: [b, b, a], platforms: [linux/amd64]}
    deploy: {placement: {constraints: [c==d, a==b], preferences: [{spread: a}]}}
