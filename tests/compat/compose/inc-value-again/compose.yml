include: [a.yml, b.yml]
services: {a: {labels: [a=1]}}
