#: also over.yml
services:
  a: {image: x}
  b: {image: x, user: u, labels: [a=1], ports: ["1:1"]}
