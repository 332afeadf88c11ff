include: [a.yml]
services:
  a: {environment: {A: !reset null}}
  b: !reset null
