services:
  a:
    image: x
    user: u
    working_dir: /w
    environment: [A=1]
    pre_start: [{command: a}, {image: y, command: b, environment: [B=1]}]
