include: [a.yml]
services:
  base: {image: base, user: base, working_dir: /base, ports: ["1:1"]}
  a: {extends: base, ports: ["3:3"]}
