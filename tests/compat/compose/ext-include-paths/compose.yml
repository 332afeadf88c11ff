include: [sub/a.yml]
services:
  b: {extends: a, user: b}
