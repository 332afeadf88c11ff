services:
  c:
    image: x
    gpus: all
    post_start: [{command: a}]
    pre_start: [{command: a}]
    security_opt: [a]
    deploy: {placement: {constraints: [a==b], preferences: [{spread: a}]}}
