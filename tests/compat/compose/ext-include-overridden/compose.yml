include: [a.yml]
services:
  a: {user: over, hostname: !reset null}
  b: {extends: a}
